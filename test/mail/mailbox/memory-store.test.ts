// Runs the compliance tests of every store with those in memory.

import { MemoryEnvelopeStore, MemoryOwnerStore } from './memory-store.ts'
import { type Stores, storeCompliance } from './store-compliance.ts'

storeCompliance('in memory', (test) => {
  const stores: Stores = {
    envelopes: new MemoryEnvelopeStore(),
    owner: new MemoryOwnerStore(),
    again: () => stores,
  }
  test(stores)
})
