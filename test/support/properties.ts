// Gives property tests a fixed seed, so that `npm test` is repeatable. Each property runs exactly its `numRuns` cases, or fast-check's
// default of 100. There is no time limit apart from the test's own, which fails the test.
// `npm run test:long -- core --properties` repeats them all with new seeds.

import fc from 'fast-check'

fc.configureGlobal({ seed: Number(process.env.PROPERTY_SEED ?? 1) })
