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
    if ((${#sources[@]})); then
        "$TARGET/lint/bin/mypy" --strict --scripts-are-modules --cache-dir "$TARGET/lint/mypy" "${sources[@]}"
    fi
fi

if have shellcheck shellcheck; then
    files_of '\.sh$' '^#!.*[/ ](ba)?sh' | xargs shellcheck --external-sources
else
    skip "shellcheck: it is not installed"
fi

unchecked=$(files_of '\.(go|java|[cm]?js|tsx?)$' '^#!.*node')
if [[ -n $unchecked ]]; then
    printf 'no linter is set up for these files; add one to .ci/lint.sh:\n%s\n' "$unchecked" >&2
    exit 1
fi
