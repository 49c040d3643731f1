// For tests that run a feature's class with a hand-made host, which belongs to no client.

import { onTestFinished, vi } from 'vitest'
import * as internals from '../../client/core/internals.ts'

type Getter = 'getConnectivity' | 'getEdges' | 'getLinks' | 'getRooms'

/** Makes each of these functions return the given object, until the end of the test. */
export function stubInternals(stubs: Partial<Record<Getter, object>>): void {
  for (const [name, stub] of Object.entries(stubs)) {
    const spy = vi.spyOn(internals, name as Getter).mockReturnValue(stub as never)
    onTestFinished(() => spy.mockRestore())
  }
}
