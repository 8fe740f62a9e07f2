struct kl_call {
};
enum kl_mode { KL_ON };
