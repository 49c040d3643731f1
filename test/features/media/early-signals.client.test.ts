// Linked peers outside the application's rooms can make us hold their signals, but must not be able
// to freeze the page or enter a call with them.

import { expect, it, onTestFinished, vi } from 'vitest'
import { Call } from '../../../client/features/media/call.ts'
import type { Endpoint } from '../../../client/host/index.ts'
import { stubCalls } from './stub-calls.ts'

it('does not compare all held signals with each other when a signal arrives or the members change', async () => {
  const { calls, dropped } = await stubCalls([])
  const now = vi.spyOn(performance, 'now')
  onTestFinished(() => {
    now.mockRestore()
    calls.close()
  })
  const signals = 300
  for (let count = 0; count < signals; count++) {
    calls.receive(
      { id: `${count % 3}`, connectionId: `${count % 3}` } as Endpoint,
      new Uint8Array(1),
    )
  }

  calls.updateCalls()
  expect(dropped).not.toHaveBeenCalled()

  // Each check of a signal's age reads the clock.
  expect(now.mock.calls.length).toBeLessThan(5 * signals)
})

it("does not treat a stranger's signals as those of a member whose connection id it has claimed", async () => {
  const [bob, eve] = ['bob', 'eve'].map((id) => ({ id, connectionId: 'shared' })) as [
    Endpoint,
    Endpoint,
  ]
  const members: Endpoint[] = []
  const { calls } = await stubCalls(members)

  const receive = vi.spyOn(Call.prototype, 'receive')
  onTestFinished(() => {
    receive.mockRestore()
    calls.close()
  })
  calls.receive(eve, Uint8Array.of(1))
  members.push(bob)
  calls.updateCalls()
  calls.receive(bob, Uint8Array.of(2))
  calls.receive(eve, Uint8Array.of(3))
  expect(receive.mock.calls).toEqual([[Uint8Array.of(2)]])
})

it('holds only the newest signals if many strangers send some', async () => {
  const members: Endpoint[] = []
  const { calls, dropped } = await stubCalls(members)
  const receive = vi.spyOn(Call.prototype, 'receive').mockReturnValue('handled')
  onTestFinished(() => {
    receive.mockRestore()
    calls.close()
  })

  const strangers = Array.from({ length: 100 }, (_, index) => {
    return { id: `${index}`, connectionId: `${index}` } as Endpoint
  })
  for (const [index, stranger] of strangers.entries()) {
    calls.receive(stranger, new Uint8Array(200_000).fill(index))
  }

  members.push(...strangers)
  calls.updateCalls()

  expect(receive.mock.calls.length).toBeLessThanOrEqual(20)
  expect(receive.mock.lastCall?.[0][0]).toBe(99)
  expect(dropped).toHaveBeenCalledWith('too-much-held')
})
