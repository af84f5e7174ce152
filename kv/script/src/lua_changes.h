/* Changes to Lua 5.1.5. Each of its files includes this one, through `LUA_USER_H`. */

#ifdef lstring_c
/*
 * Lua hashes only every `step`-th byte of a long string, so similar strings collide, and making
 * them takes quadratic time. Redis hashes all bytes. `step` is declared in line 78 of lstring.c and
 * used in line 80, where it becomes 1. With any other source, this does not compile.
 */
enum { step_in_80 = 1 };
#define STEP_IN(line) step_in_##line
#define STEP_IN_LINE(line) STEP_IN(line)
#define step STEP_IN_LINE(__LINE__)
#endif

/*
 * The hook that counts instructions needs some slots of the stack, also just after `unpack` has
 * returned Lua's usual maximum of 8 000 values. sandbox.lua keeps that limit for `unpack`.
 */
#undef LUAI_MAXCSTACK
#define LUAI_MAXCSTACK 9000
