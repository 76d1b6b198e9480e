# Lints the files in languages other than Rust, except those in .ci/unlinted. Sourced by .ci/run.
# shellcheck shell=bash

# Prints the files to lint whose name matches $1 or whose first line matches $2.
files_of() {
    git ls-files --cached --others --exclude-standard | grep -vxFf .ci/unlinted |
        while read -r file; do
            if [[ $file =~ $1 ]] || { [[ -f $file && -x $file ]] && head -1 "$file" | grep -qE "$2"; }; then
                echo "$file"
            fi
        done
}

mapfile -t python < <(files_of '\.py$' '^#!.*python')
if ((${#python[@]})); then
    python3 -m venv "$TARGET/lint"
    "$TARGET/lint/bin/pip" install --quiet --disable-pip-version-check -r .ci/requirements.txt
    "$TARGET/lint/bin/ruff" check --no-cache "${python[@]}"
    "$TARGET/lint/bin/ruff" format --no-cache --check "${python[@]}"
    mapfile -t sources < <(printf '%s\n' "${python[@]}" | grep -vE '(^|/)tests/|_test\.py$')
    mypy=("$TARGET/lint/bin/mypy" --strict --scripts-are-modules --cache-dir "$TARGET/lint/mypy")
    printf '%s\n' "${sources[@]}" | grep -v '^bench/tidebench/' | xargs "${mypy[@]}"
    # The benchmark harness has typed modules that import the untyped ones in .ci/unlinted.
    printf '%s\n' "${sources[@]}" | grep '^bench/tidebench/' |
        xargs "${mypy[@]}" --follow-imports silent --untyped-calls-exclude tidebench
fi

if have shellcheck shellcheck; then
    files_of '\.sh$' '^#!.*[/ ](ba)?sh' | xargs shellcheck --external-sources
else
    skip "shellcheck: it is not installed"
fi

mapfile -t javascript < <(files_of '\.c?js$' '^#!.*node')
if command -v npm > /dev/null; then
    npm install --prefix "$TARGET/eslint" --prefer-offline --no-audit --no-fund --silent \
        eslint@10.18.0 @eslint/js@10.0.1 globals@17.16.0 typescript@7.1.2
    NODE_PATH=$TARGET/eslint/node_modules "$TARGET/eslint/node_modules/.bin/eslint" \
        --config .ci/eslint.config.js --max-warnings 0 "${javascript[@]}"
    "$TARGET/eslint/node_modules/.bin/tsc" --allowJs --checkJs --noEmit --strict --target es2022 \
        crates/listeners/console/src/assets/console.js
else
    skip "eslint: npm is not installed"
fi

# This checks layout and imports. tests/compat/install compiles with all of javac's warnings.
mapfile -t java < <(files_of '\.java$' '^#!.*java')
if command -v mvn > /dev/null; then
    version=2.0.0
    formatter=$TARGET/java-format/google-java-format-$version-all-deps.jar
    [[ -f $formatter ]] || mvn --quiet --batch-mode \
        org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy \
        -Dartifact="com.google.googlejavaformat:google-java-format:$version:jar:all-deps" \
        -DoutputDirectory="$TARGET/java-format"
    java -XX:TieredStopAtLevel=1 -jar "$formatter" --aosp --dry-run --set-exit-if-changed "${java[@]}" || {
        echo "to format these files, run: java -jar $formatter --aosp --replace FILE..." >&2
        exit 1
    }
else
    skip "google-java-format: Maven is not installed"
fi

mapfile -t go < <(files_of '\.go$' '^//.*go run')
if command -v go > /dev/null; then
    gofmt -d "${go[@]}" | diff /dev/null -
    dirname "${go[@]}" | sort -u | xargs -I FOLDER go vet -C FOLDER .
else
    skip "gofmt and go vet: Go is not installed"
fi

files_of '\.c$' '^#!.*tcc' | xargs cc -std=gnu23 -Wall -Wextra -Werror -fsyntax-only

unchecked=$(files_of '\.(mjs|tsx?)$' '^#!.*(deno|ts-node)')
if [[ -n $unchecked ]]; then
    printf 'no linter is set up for these files; add one to .ci/lint.sh:\n%s\n' "$unchecked" >&2
    exit 1
fi
