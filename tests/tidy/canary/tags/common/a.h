enum kl_mode { KL_OFF };
struct kl_pin {
};
struct kl_opaque;
