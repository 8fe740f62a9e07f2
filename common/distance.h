/* Measures how alike two words are, to recognise a mistyped one. */
#ifndef KL_DISTANCE_H
#define KL_DISTANCE_H

enum { KL_DISTANCE_MAX = 64 };

/* Returns the edit distance, in which swapping two adjacent letters is one edit. Returns
 * KL_DISTANCE_MAX if a word has more bytes than that. */
unsigned kl_edit_distance(const char *a, const char *b);

#endif
