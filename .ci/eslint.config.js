// ESLint's recommended rules, for Node.js scripts and the console's.
// .ci/lint.sh installs the packages.
"use strict";

module.exports = [
  require("@eslint/js").configs.recommended,
  { languageOptions: { sourceType: "commonjs", globals: require("globals").node } },
  { files: ["crates/listeners/console/**"], languageOptions: { sourceType: "script", globals: require("globals").browser } },
];
