// When a call counts as blocked, and which reason it gives.

import { expect, it, onTestFinished, vi } from 'vitest'
import {
  BlockageWatch,
  CONNECT_MS_MAX,
  diagnoseBlockage,
} from '../../../client/features/media/blockage.ts'

const HOST = 'a=candidate:1 1 udp 1 10.0.0.2 4000 typ host'
const RELAY = 'a=candidate:2 1 udp 1 198.51.100.20 5000 typ relay'

it.each([
  { reason: 'no-answer', url: 'turn:a', sdp: RELAY, hasAnswer: false, expectsTurn: true },
  { reason: 'no-turn', url: 'stun:a', sdp: HOST, hasAnswer: true, expectsTurn: false },
  { reason: 'no-credentials', url: 'stun:a', sdp: HOST, hasAnswer: true, expectsTurn: true },
  { reason: 'turn-unreachable', url: 'turns:a', sdp: HOST, hasAnswer: true, expectsTurn: true },
  { reason: 'no-path', url: 'turn:a', sdp: RELAY, hasAnswer: true, expectsTurn: false },
])('recognises $reason', ({ reason, url, sdp, hasAnswer, expectsTurn }) => {
  const description = { sdp } as RTCSessionDescription
  const connection = {
    getConfiguration: () => ({ iceServers: [{ urls: url }] }),
    localDescription: description,
    remoteDescription: hasAnswer ? description : null,
  }

  expect(diagnoseBlockage(connection, expectsTurn)).toBe(reason)
})

it('reports each long outage once, and no short one', async () => {
  vi.useFakeTimers()
  onTestFinished(() => {
    vi.useRealTimers()
  })
  const onBlocked = vi.fn()
  const onStillBlocked = vi.fn()
  const watch = new BlockageWatch(() => 'no-turn', onBlocked, onStillBlocked)

  watch.start()
  vi.advanceTimersByTime(CONNECT_MS_MAX - 1)
  watch.clear()
  vi.advanceTimersByTime(CONNECT_MS_MAX)
  expect(onBlocked).not.toHaveBeenCalled()

  for (const outages of [1, 2]) {
    for (let restart = 0; restart < 3; restart++) {
      watch.start()
      vi.advanceTimersByTime(CONNECT_MS_MAX)
    }

    expect(onBlocked).toHaveBeenCalledTimes(outages)
    expect(onStillBlocked).toHaveBeenCalledTimes(2 * outages)

    const cleared = watch.current?.cleared
    watch.clear()
    await expect(cleared).resolves.toBeUndefined()
    expect(vi.getTimerCount()).toBe(0)
  }
})
