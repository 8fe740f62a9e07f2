struct kl_call {
};
struct kl_opaque {
};
struct local {
};
/* struct kl_pin { */
