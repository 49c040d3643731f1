// Opens the *suite*, the set of cryptographic algorithms that a client uses, for this platform.

import { lazy } from '../../../protocol/core/base/promises.ts'
import type { Suite } from '../../../protocol/core/crypto/suite.ts'
import { chooseSuite } from '../../../protocol/core/crypto/suite-selector.ts'
import { getSuiteOptions } from './suite-options.ts'

/** Resolves to the best implementation of each algorithm. All callers share one suite. */
export const openSuite: () => Promise<Suite> = lazy(() => chooseSuite(getSuiteOptions()))
