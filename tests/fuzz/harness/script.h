/*
 * Expands the tags in a fuzzer's input. A fuzzer cannot guess a secret, sign a token or keep nested
 * lengths right, so an input names these things and the harness fills them in.
 *
 *   <name>, <name 7>     a text that the harness knows, or an option that expands to nothing
 *   <name 7>CONTENT</>   a block, which is replaced by a function of its expanded content
 *
 * All other bytes stand for themselves, so every byte string is an input. These blocks always exist:
 *
 *   <times N>    the content N times
 *   <hex>        the bytes that the content's hexadecimal digits spell
 *   <base64>     the content in base64url
 *   <body>       a Content-Length header, the empty line and the content
 *   <chunk>      the content as one chunk of a chunked body
 *   <field N>    the content as the protobuf field N, with its length
 *   <frame N>    the content as a frame of type N on the stream that <stream N> has last chosen,
 *                or stream 1; <more N> is the same with the flag MORE, and <group N> sets the group
 */
#ifndef FUZZ_SCRIPT_H
#define FUZZ_SCRIPT_H

#include "common/buf.h"

#include <stdint.h>

/* Ends the process with a finding if the condition is false. */
#define MUST(condition) ((condition) ? (void)0 : fuzz_fail(#condition, __FILE__, __LINE__))
[[noreturn]] void fuzz_fail(const char *condition, const char *file, int line);

int LLVMFuzzerInitialize(int *argc, char ***argv);
int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Replaces the bytes of `out` from `start` on, which are a block's content. n is the tag's number,
 * or 1 if it has none. */
typedef void (*script_block_fn)(struct kl_buf *out, size_t start, unsigned n);

/* These three define a tag. The name must be static, and the text is copied. An option is 0 in an
 * input without its tag. */
void script_text(const char *name, const char *text);
void script_option(const char *name, unsigned *value);
void script_block(const char *name, script_block_fn fn);

/* Returns the text of a tag that script_text() has defined. */
const char *script_text_of(const char *name);
/* Returns true if the last input has used this tag. */
bool script_used(const char *name);

/* Expands an input. The result is valid until the next call. Whatever would exceed a few megabytes
 * is left out. */
struct kl_bytes script_expand(struct kl_bytes input);

/* Returns true if the bytes contain a part that is not empty. Unlike memmem(), this does not show
 * the part to libFuzzer, which would copy it into its inputs. */
bool script_contains(struct kl_bytes bytes, struct kl_bytes part);

/* Appends bytes, or their base64url form, to the output of a block if they fit. */
void script_put(struct kl_buf *out, struct kl_bytes bytes);
void script_put_base64(struct kl_buf *out, struct kl_bytes bytes);
/* Removes a block's content from `out` and returns it. The caller wipes it. */
struct kl_buf script_take(struct kl_buf *out, size_t start);

#endif
