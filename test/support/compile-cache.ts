// Lets test processes reuse each other's compiled modules. Node would write its cache on exit, but
// Vitest ends its processes with a signal.

import { enableCompileCache, flushCompileCache } from 'node:module'
import { join } from 'node:path'
import { afterAll } from 'vitest'
import { dist } from '../../scripts/paths.ts'

enableCompileCache(join(dist, 'compile-cache'))
afterAll(() => flushCompileCache())
