// ESLint's recommended rules, for Node.js scripts. .ci/lint.sh installs the packages.
"use strict";

module.exports = [
  require("@eslint/js").configs.recommended,
  { languageOptions: { sourceType: "commonjs", globals: require("globals").node } },
];
