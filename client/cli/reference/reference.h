/*
 * Declares the writers that turn the command table into reference documentation.
 */
#ifndef KL_CLI_REFERENCE_REFERENCE_H
#define KL_CLI_REFERENCE_REFERENCE_H

#include "client/cli/cli.h"

#define KL_REFERENCE_UPDATE "cmake --build BUILD-DIRECTORY --target update-reference"

/* Writes the whole of client/docs/command-reference.md. */
void kl_reference_markdown(FILE *out);

/* Writes the command and option sections of kluis(1) in the mdoc language. */
void kl_reference_mdoc(FILE *out);

#endif
