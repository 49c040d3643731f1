// Lets test processes reuse each other's compiled modules. Node would write its cache on exit, but
// Vitest ends its processes with a signal.

import { enableCompileCache, flushCompileCache } from 'node:module'
import { afterAll } from 'vitest'
import { compileCache } from '../../../scripts/paths.ts'

enableCompileCache(compileCache)
// The programs that tests start use the cache too, if they inherit this variable.
process.env.NODE_COMPILE_CACHE ??= compileCache

afterAll(() => flushCompileCache())
