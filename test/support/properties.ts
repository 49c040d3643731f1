// Gives property tests a fixed seed, so that `npm test` is repeatable. Each property runs exactly its `numRuns` cases, or fast-check's
// default of 100. A slow property is never cut short: it fails when the test times out.
// `npm run test:long -- core --properties` repeats them all with new seeds.

import fc from 'fast-check'

fc.configureGlobal({ seed: Number(process.env.PROPERTY_SEED ?? 1) })
