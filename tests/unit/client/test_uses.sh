#!/bin/sh
# test_uses.sh CLIENT: checks that every public function that takes a client or a watch starts with KL_USE_CLIENT(),
# without which kluis_close() could free the client under it. CLIENT is the folder of the library and its headers.
set -eu
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT

guarded() {
    cat "$@" | tr '\n' ' ' | grep -oE 'kluis_[a-z_0-9]*\([^;{}/]*\) \{ +KL_USE_CLIENT\(' | sed 's/(.*//' | sort
}
printf 'void kluis_a(int c)\n{\n    int b;\n    KL_USE_CLIENT(c);\n}\nvoid kluis_b(int c)\n{\n    KL_USE_CLIENT(c);\n}\n' >"$dir/canary"
[ "$(guarded "$dir/canary")" = kluis_b ] || { echo "the check is broken" >&2; exit 1; }

cat "$1"/include/*.h | tr '\n' ' ' | grep -oE 'KLUIS_API [^;]*;' | grep -E 'struct kluis_(client|watch) \*[^*]' |
    sed 's/(.*//; s/.*[ *]//' | grep -vx kluis_close | sort >"$dir/public"
[ "$(wc -l <"$dir/public")" -ge 150 ] || { echo "the headers could not be read" >&2; exit 1; }
if guarded "$1"/lib/*.c "$1"/lib/*/*.c | comm -13 - "$dir/public" | grep .; then
    echo "these public functions do not start with KL_USE_CLIENT()" >&2
    exit 1
fi
