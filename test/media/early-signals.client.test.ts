// Linked peers outside the application's rooms can make us hold their signals, but must not be able
// to freeze the page or enter a call with them.

import { expect, it, onTestFinished, vi } from 'vitest'
import type { Endpoint, FeatureHost } from '../../client/core/index.ts'
import { Call } from '../../client/media/call.ts'
import { Calls } from '../../client/media/calls.ts'
import { stubInternals } from '../support/stub-internals.ts'

it('does not compare all held signals with each other when a signal arrives or the members change', () => {
  const host = { peers: { onChange: vi.fn() }, report: { status: vi.fn(), dropped: vi.fn() } }
  stubInternals({ getRooms: { all: [] } })
  const calls = new Calls(host as unknown as FeatureHost)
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

  calls.membersChanged()
  expect(host.report.dropped).not.toHaveBeenCalled()

  // Each check of a signal's age reads the clock.
  expect(now.mock.calls.length).toBeLessThan(5 * signals)
})

it("does not treat a stranger's signals as those of a member whose connection id it has claimed", () => {
  const [bob, eve] = ['bob', 'eve'].map((id) => ({ id, connectionId: 'shared' })) as [
    Endpoint,
    Endpoint,
  ]
  const members: Endpoint[] = []
  stubInternals({
    getConnectivity: { rtcConfiguration: () => new Promise(() => {}) },
    getRooms: { all: [{ members }] },
  })
  const calls = new Calls({
    peers: { onChange: vi.fn() },
    report: { status: vi.fn(), dropped: vi.fn(), failure: () => vi.fn() },
    self: { connectionId: 'ada' },
  } as unknown as FeatureHost)

  const receive = vi.spyOn(Call.prototype, 'receive')
  onTestFinished(() => {
    receive.mockRestore()
    calls.close()
  })
  calls.receive(eve, Uint8Array.of(1))
  members.push(bob)
  calls.membersChanged()
  calls.receive(bob, Uint8Array.of(2))
  calls.receive(eve, Uint8Array.of(3))
  expect(receive.mock.calls).toEqual([[Uint8Array.of(2)]])
})
