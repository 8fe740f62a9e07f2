struct local {
    struct kl_pin {
    } pin;
};
struct kl_opaque {
};
