// Gives random properties a fixed seed and a time limit, so that `npm test` is repeatable and quick.
// `npm run test:long -- core --properties` tries a new seed for longer.

import fc from 'fast-check'

const { PROPERTY_MS = 500, PROPERTY_SEED = 1 } = process.env
fc.configureGlobal({
  seed: Number(PROPERTY_SEED),
  interruptAfterTimeLimit: Number(PROPERTY_MS),
  markInterruptAsFailure: false,
})

/** Options for asynchronous properties. The limit interrupts those in the middle of a case, and a property without a finished case fails. */
export const ASYNC_LIMIT = { interruptAfterTimeLimit: Math.max(5_000, Number(PROPERTY_MS)) }
