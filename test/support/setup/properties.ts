// Gives property tests a fixed seed and a fixed number of cases, so that a run is repeatable. A
// slow property is never cut short: it fails when the test times out.
// The nightly workflow sets a new `PROPERTY_SEED` each time.

import * as fc from 'fast-check'
import { cases } from '../cases.ts'

fc.configureGlobal({ seed: Number(process.env.PROPERTY_SEED ?? 1), numRuns: cases(100) })
