// Runs the store compliance suite against the in-memory stores.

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
