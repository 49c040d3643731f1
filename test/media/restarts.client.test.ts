// A peer that loses the edge for longer than the grace period keeps a call that the other has
// ended.

import { expect, it, onTestFinished, vi } from 'vitest'
import type { Endpoint, FeatureHost } from '../../client/core/index.ts'
import { Call } from '../../client/media/call.ts'
import { Calls } from '../../client/media/calls.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { stubInternals } from '../support/stub-internals.ts'

function callWithBob() {
  const bob = { id: 'bob', connectionId: 'bob' } as Endpoint
  const sent: unknown[] = []
  const send = async (_: Endpoint, bytes: Uint8Array) =>
    sent.push(JSON.parse(new TextDecoder().decode(bytes)))
  stubInternals({
    getConnectivity: { rtcConfiguration: () => new Promise(() => {}) },
    getRooms: { all: [{ members: [bob] }] },
  })
  const calls = new Calls({
    peers: { onChange: vi.fn(), send },
    report: { status: vi.fn(), dropped: vi.fn(), failure: () => vi.fn() },
    self: { connectionId: 'ada' },
  } as unknown as FeatureHost)

  const close = vi.spyOn(Call.prototype, 'close')
  onTestFinished(() => {
    close.mockRestore()
    calls.close()
  })

  const receive = (signal: object) => calls.receive(bob, utf8(JSON.stringify(signal)))
  return { sent, close, receive }
}

it('begins a new call when the peer has begun one', () => {
  const { close, receive } = callWithBob()
  for (const from of [1, 1, 2, 2]) {
    receive({ from })
  }

  expect(close).toHaveBeenCalledTimes(1)
})

it('tells a peer that still talks to an ended call about the new one', () => {
  const { sent, receive } = callWithBob()
  receive({ from: 1, to: 0 })

  expect(sent).toEqual([{ from: expect.any(Number) }])
})

it('limits how often a peer can begin again', () => {
  const { close, receive } = callWithBob()
  for (let from = 1; from <= 100; from++) {
    receive({ from })
  }

  expect(close.mock.calls.length).toBeLessThan(20)
})
