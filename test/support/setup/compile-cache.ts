// Lets test processes reuse each other's compiled modules. Node would write its cache on exit, but
// Vitest ends its processes with a signal.

import { enableCompileCache, flushCompileCache } from 'node:module'
import { join } from 'node:path'
import { afterAll } from 'vitest'
import { dist } from '../../../scripts/paths.ts'

const folder = join(dist, 'compile-cache')

enableCompileCache(folder)
// The programs that tests start use the cache too, if they inherit this variable.
process.env.NODE_COMPILE_CACHE ??= folder

afterAll(() => flushCompileCache())
