union value {
};
