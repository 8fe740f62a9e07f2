#!/usr/bin/env bash
# test_openssl.sh KLUISD KLUIS: checks that signatures, ciphertexts and wrapped keys interoperate with openssl in both
# directions, for every algorithm that the openssl command supports.
set -eu
. "$(dirname "$(realpath "$0")")/node.sh"

n=0
ok() { n=$((n + 1)); }
key() { # key COMMAND NAME ARGUMENT...
    kluis key "$1" --vault-name team --name "${@:2}"
}
b64() { base64 -w 0 "$1"; }
# Derives the digest from an algorithm's name.
sha() { case $1 in *384) echo sha384 ;; *512) echo sha512 ;; *) echo sha256 ;; esac; }

# Convert an ES signature between raw r and s (each of $1 bytes) and DER.
to_der() {
    local hex
    hex=$(od -An -v -tx1 "$2" | tr -d ' \n')
    printf 'asn1=SEQUENCE:s\n[s]\nr=INTEGER:0x%s\ns=INTEGER:0x%s\n' "${hex:0:$(($1 * 2))}" "${hex:$(($1 * 2))}" >s.cnf
    openssl asn1parse -genconf s.cnf -noout -out "$3"
}
to_raw() {
    local width=$(($1 * 2)) part
    openssl asn1parse -inform DER -in "$2" | sed -n 's/.*INTEGER *://p' | while read -r part; do
        part=$(printf "%${width}s" "$part" | tr ' ' 0)
        printf "%b" "$(sed 's/../\\x&/g' <<<"$part")"
    done >"$3"
}

# signs NAME ALGORITHM [BYTES OF A COORDINATE]: $1.pem has the private key.
signs() {
    local digest pss=() signature
    digest=$(sha "$2")
    case $2 in PS*) pss=(-pkeyopt rsa_padding_mode:pss -pkeyopt rsa_pss_saltlen:digest) ;; esac
    openssl dgst "-$digest" -binary text >d
    key sign "$1" -a "$2" --digest "$(b64 d)" --query signature -o tsv | base64 -d >s
    [ $# = 2 ] || { to_der "$3" s s.der; mv s.der s; }
    openssl pkeyutl -verify -in d -sigfile s -inkey "$1.pem" -pkeyopt "digest:$digest" "${pss[@]}" >/dev/null ||
        fail "openssl does not accept $2 of $1"
    openssl pkeyutl -sign -in d -out s -inkey "$1.pem" -pkeyopt "digest:$digest" "${pss[@]}"
    [ $# = 2 ] || { to_raw "$3" s s.raw; mv s.raw s; }
    signature=$(b64 s)
    [ "$(key verify "$1" -a "$2" --digest "$(b64 d)" --signature "$signature" --query isValid)" = true ] ||
        fail "kluis does not accept $2 of $1"
    openssl dgst "-$digest" -binary other >d
    [ "$(key verify "$1" -a "$2" --digest "$(b64 d)" --signature "$signature" --query isValid || echo $?)" = $'false\n7' ] ||
        fail "kluis accepts $2 of $1 for another text"
    ok
}

# crypts NAME ALGORITHM: RSA-OAEP and RSA-OAEP-256.
crypts() {
    local options=(-pkeyopt rsa_padding_mode:oaep) out back
    case $2 in *-256) options+=(-pkeyopt rsa_oaep_md:sha256 -pkeyopt rsa_mgf1_md:sha256) ;; esac
    for out in encrypt:decrypt wrap:unwrap; do
        back=${out#*:} out=${out%:*}
        key "$out" "$1" -a "$2" --file text --query result -o tsv | base64 -d >c
        openssl pkeyutl -decrypt -in c -inkey "$1.pem" "${options[@]}" | cmp - text || fail "openssl does not open $2"
        openssl pkeyutl -encrypt -in text -out c -inkey "$1.pem" "${options[@]}"
        key "$back" "$1" -a "$2" --file c --query result -o tsv | base64 -d | cmp - text || fail "kluis: $back of $2"
    done
    ok
}

# aes NAME BITS: the key is 00 01 02 ...
aes() {
    local hex iv=0f0e0d0c0b0a09080706050403020100 ivb
    hex=$(od -An -v -tx1 "$1.key" | tr -d ' \n')
    ivb=$(printf '%b' "$(sed 's/../\\x&/g' <<<$iv)" | base64)
    key encrypt "$1" -a "A$2CBCPAD" --iv "$ivb" --file text --query result -o tsv | base64 -d >c
    openssl enc -d "-aes-$2-cbc" -K "$hex" -iv $iv -in c | cmp - text || fail "openssl does not open A$2CBCPAD"
    openssl enc "-aes-$2-cbc" -K "$hex" -iv $iv -in text -out c
    key decrypt "$1" -a "A$2CBCPAD" --iv "$ivb" --file c --query result -o tsv | base64 -d | cmp - text
    key encrypt "$1" -a "A$2CBC" --iv "$ivb" --file blocks --query result -o tsv | base64 -d >c
    openssl enc -d -nopad "-aes-$2-cbc" -K "$hex" -iv $iv -in c | cmp - blocks || fail "openssl does not open A$2CBC"
    openssl enc -nopad "-aes-$2-cbc" -K "$hex" -iv $iv -in blocks -out c
    key decrypt "$1" -a "A$2CBC" --iv "$ivb" --file c --query result -o tsv | base64 -d | cmp - blocks
    key wrap "$1" -a "A$2KW" --file blocks --query result -o tsv | base64 -d >c
    openssl enc -d "-id-aes$2-wrap" -K "$hex" -iv a6a6a6a6a6a6a6a6 -in c | cmp - blocks || fail "openssl does not open A$2KW"
    openssl enc "-id-aes$2-wrap" -K "$hex" -iv a6a6a6a6a6a6a6a6 -in blocks -out c
    key unwrap "$1" -a "A$2KW" --file c --query result -o tsv | base64 -d | cmp - blocks
    ok
}

printf 'what is signed and encrypted' >text
printf 'something else' >other
head -c 32 /dev/urandom >blocks
kluis vault create -n team -o none

for bits in 2048 3072 4096; do
    openssl genrsa -out "r$bits.pem" $bits 2>/dev/null
    key import "r$bits" --pem-file "r$bits.pem" -o none
    crypts "r$bits" RSA-OAEP
    crypts "r$bits" RSA-OAEP-256
done
for a in RS256 RS384 RS512 PS256 PS384 PS512; do signs r2048 $a; done
signs r4096 PS512

while read -r name curve algorithm width; do
    openssl ecparam -name "$curve" -genkey -noout -out "$name.pem"
    key import "$name" --pem-file "$name.pem" -o none
    signs "$name" "$algorithm" "$width"
done <<'LIST'
p256 prime256v1 ES256 32
p384 secp384r1 ES384 48
p521 secp521r1 ES512 66
p256k secp256k1 ES256K 32
LIST

for bits in 128 192 256; do
    head -c $((bits / 8)) /dev/urandom >"a$bits.key"
    printf '{"kty":"oct","k":"%s"}' "$(base64 -w 0 "a$bits.key" | tr '+/' '-_' | tr -d =)" >"a$bits.jwk"
    key import "a$bits" --pem-file "a$bits.jwk" -o none
    aes "a$bits" $bits
done

# The shortest and the longest allowed plaintext survive a round trip.
iv=$(head -c 16 /dev/urandom | base64 -w 0)
: >least
head -c 25600 /dev/urandom >most
for f in least most; do
    key encrypt a256 -a A256CBCPAD --iv "$iv" --file $f --query result -o tsv | base64 -d >c
    key decrypt a256 -a A256CBCPAD --iv "$iv" --file c --query result -o tsv | base64 -d | cmp - $f
    ok
done
[ -z "$(key decrypt r2048 -a RSA-OAEP --data-type plaintext --query result -o tsv --value "$(
    key encrypt r2048 -a RSA-OAEP --file least --query result -o tsv
)")" ] || fail "an empty text"

# Import every private key format that openssl writes, and compare the downloaded public key.
openssl rsa -in r2048.pem -traditional -out f1 2>/dev/null
openssl pkcs8 -topk8 -nocrypt -in r2048.pem -outform DER -out f2
openssl pkcs8 -topk8 -in r2048.pem -passout pass:pw -out f3
openssl rsa -in r2048.pem -traditional -aes128 -passout pass:pw -out f4 2>/dev/null
sed 's/$/\r/' r2048.pem >f5
openssl pkey -in r2048.pem -pubout -out public
echo pw >pw
for f in f1 f2 f3 f4 f5; do
    password=()
    case $f in f3 | f4) password=(--password-file pw) ;; esac
    key import $f --pem-file $f "${password[@]}" -o none
    key download $f --file $f.pub
    cmp $f.pub public || fail "$f became another key"
    ok
done
for name in p256 p384 p521 p256k; do
    openssl pkey -in $name.pem -pubout -out public
    key download $name --file $name.pub
    cmp $name.pub public || fail "the public part of $name"
    ok
done
if key import f6 --pem-file f3 --password wrong -o none 2>err; then fail "a wrong password opens a key"; fi
grep -q password err || fail "a wrong password: $(cat err)"
echo "$n passed"
[ "$n" -ge 25 ]
