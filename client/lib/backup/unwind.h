/*
 * Lets a C++ exception from a callback end KL_USE_CLIENT(), so that kluis_close() does not wait for
 * a function that has been left. The files that include this header are compiled with -fexceptions.
 *
 * The compiler then refers to two functions of libgcc_s. The references are weak, because a C++
 * program has that library already, and a C program must still start without it.
 */
#ifndef KL_LIB_BACKUP_UNWIND_H
#define KL_LIB_BACKUP_UNWIND_H

__asm__(".weak __gcc_personality_v0\n.weak _Unwind_Resume");

#endif
