# Provides the functions that deploy/docs/hsm.md names in its "call" marks. SoftHSM takes the place of the vendor's HSM.
# shellcheck shell=bash

# SoftHSM finds its configuration in the home directory of the user kluis, so the unit needs no change.
create_token() {
    local n
    for n in n1 n2 n3; do
        # shellcheck disable=SC2016 # the node's shell expands it
        on $n sh -ec '
            cd /var/lib/kluis
            runuser -u kluis -- mkdir -p tokens .config/softhsm2
            echo "directories.tokendir = $PWD/tokens" >.config/softhsm2/softhsm2.conf
            install -o kluis -g kluis -m 0600 /dev/null /etc/kluis/pin
            echo example-pin >/etc/kluis/pin'
    done
    on n1 runuser -u kluis -- softhsm2-util --init-token --free --label kluis --so-pin example-so-pin --pin example-pin
}

add_settings() { # FILE
    local n
    for n in n1 n2 n3; do
        scp "$1" root@$n:
        on $n sed -i "/^\[this\]/r $1" /etc/kluis/kluisd.conf
    done
}

clone_token() {
    local n
    on n1 tar -C /var/lib/kluis -c tokens >tokens.tar
    for n in n2 n3; do on $n tar -C /var/lib/kluis -x <tokens.tar; done
}

make_key_file() { openssl genpkey -quiet -algorithm RSA -out key.pem; }

# Wraps key.pem for the key exchange key in kek.pem, as the BYOK tool of another HSM would.
# shellcheck disable=SC2154 # the page sets kid
make_byok_file() {
    openssl rand -out aes.bin 32
    openssl pkeyutl -encrypt -pubin -inkey kek.pem -pkeyopt rsa_padding_mode:oaep -in aes.bin -out wrapped.bin
    openssl pkcs8 -topk8 -nocrypt -in key.pem -outform DER -out key.der
    openssl enc -id-aes256-wrap-pad -iv A65959A6 -K "$(basenc --base16 -w 0 aes.bin)" -in key.der >>wrapped.bin
    cat >payments.byok <<END
{"schema_version": "1.0.0",
 "header": {"kid": "$kid", "alg": "dir", "enc": "CKM_RSA_AES_KEY_WRAP"},
 "ciphertext": "$(basenc --base64url -w 0 wrapped.bin | tr -d =)"}
END
}
