// A peer that loses the edge for longer than the grace period keeps a call that the other has
// ended.

import { expect, it, onTestFinished, vi } from 'vitest'
import type { Endpoint } from '../../client/core/index.ts'
import { Call } from '../../client/media/call.ts'
import { utf8 } from '../../protocol/core/base/bytes.ts'
import { stubCalls } from './stub-calls.ts'

async function callWithBob() {
  const bob = { id: 'bob', connectionId: 'bob' } as Endpoint
  const { calls, sent } = await stubCalls([bob])

  const close = vi.spyOn(Call.prototype, 'close')
  onTestFinished(() => {
    close.mockRestore()
    calls.close()
  })

  const receive = (signal: object) => calls.receive(bob, utf8(JSON.stringify(signal)))
  return { sent, close, receive }
}

it('begins a new call when the peer has begun one', async () => {
  const { close, receive } = await callWithBob()
  for (const from of [1, 1, 2, 2]) {
    receive({ from })
  }

  expect(close).toHaveBeenCalledTimes(1)
})

it('tells a peer that still talks to an ended call about the new one', async () => {
  const { sent, receive } = await callWithBob()
  receive({ from: 1, to: 0 })

  expect(sent).toEqual([{ from: expect.any(Number) }])
})

it('limits how often a peer can begin again', async () => {
  const { close, receive } = await callWithBob()
  for (let from = 1; from <= 100; from++) {
    receive({ from })
  }

  expect(close.mock.calls.length).toBeLessThan(20)
})
