struct kl_opaque {
};
