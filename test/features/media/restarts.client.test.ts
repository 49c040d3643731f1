// A peer that loses the edge for longer than the grace period keeps a call that the other has
// ended.

import { expect, it, onTestFinished, vi } from 'vitest'
import { Call } from '../../../client/features/media/call.ts'
import type { Endpoint } from '../../../client/host/index.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { RESTART_RATE } from '../../../protocol/features/media/signals.ts'
import { stubCalls } from './stub-calls.ts'

async function callWithBob() {
  const bob = { id: 'bob', connectionId: 'bob' } as Endpoint
  const { calls, send, sent, dropped, failed } = await stubCalls([bob])

  const close = vi.spyOn(Call.prototype, 'close')
  onTestFinished(() => {
    close.mockRestore()
    calls.close()
  })

  const receive = (signal: object) => calls.receive(bob, utf8(JSON.stringify(signal)))
  return { calls, send, sent, dropped, failed, close, receive }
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

it('drops a signal whose description is null', async () => {
  const { dropped, receive } = await callWithBob()
  receive({ from: 1, description: null })

  expect(dropped.mock.calls).toEqual([['malformed']])
})

it('limits how often a peer can begin again', async () => {
  const { close, receive } = await callWithBob()
  for (let from = 1; from <= 100; from++) {
    receive({ from })
  }

  expect(close.mock.calls.length).toBeLessThan(20)
})

it('allows each peer a burst of restarts, and then one at a time', async () => {
  const [bob, eve] = ['bob', 'eve'].map((id) => ({ id, connectionId: id })) as [Endpoint, Endpoint]
  const { calls } = await stubCalls([bob, eve])
  const startMs = Math.ceil(performance.now())
  const now = vi.spyOn(performance, 'now').mockReturnValue(startMs)
  const close = vi.spyOn(Call.prototype, 'close')
  onTestFinished(() => {
    now.mockRestore()
    close.mockRestore()
    calls.close()
  })

  let from = 0
  const countRestarts = (peer: Endpoint, signalCount: number) => {
    close.mockClear()
    for (let count = 0; count < signalCount; count++) {
      calls.receive(peer, utf8(JSON.stringify({ from: ++from })))
    }

    return close.mock.calls.length
  }

  expect(countRestarts(eve, 20)).toBe(RESTART_RATE.burst)
  expect(countRestarts(bob, 2)).toBe(1)

  now.mockReturnValue(startMs + 1_000 / RESTART_RATE.perSecond + 1)
  expect(countRestarts(eve, 20)).toBe(1)
})

it("sends a signal again if the link's queue was full, unless the call has ended", async () => {
  const { calls, send, sent, failed, receive } = await callWithBob()
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())

  send.mockRejectedValueOnce(new WaypostError('queue-full', 'too many messages are waiting'))
  receive({ from: 1, to: 0 })
  await vi.advanceTimersByTimeAsync(5_000)
  expect(sent).toHaveLength(1)

  send.mockRejectedValueOnce(new WaypostError('queue-full', 'too many messages are waiting'))
  receive({ from: 1, to: 0 })
  calls.close()
  await vi.advanceTimersByTimeAsync(5_000)
  expect(sent).toHaveLength(1)
  expect(failed).not.toHaveBeenCalled()
})

it('reports a signal that is lost for another reason than an interrupted link', async () => {
  const { send, failed, receive } = await callWithBob()
  const timeout = new WaypostError('timeout', 'the peer did not acknowledge the message')

  for (const error of [new WaypostError('peer-unreachable', 'the peer has left'), timeout]) {
    send.mockRejectedValueOnce(error)
    receive({ from: 1, to: 0 })
  }

  await expect.poll(() => failed.mock.calls).toEqual([[timeout]])
})
