// Tests how the index of sockets calls the objects on a user's list.

import { expect, it, onTestFinished, vi } from 'vitest'
import {
  RECHECK_TIMEOUT_MS,
  SocketIndex,
} from '../../../durable-objects/features/users/socket-index.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { OBJECTS_PER_LOGIN_MAX } from '../../../protocol/features/users/limits.ts'

/** Returns an index whose list for Ada is full of rooms that behave like this one. */
function createFullIndex(room: object): SocketIndex {
  const rows = new Map<string, unknown>()
  const kv = { get: rows.get.bind(rows), put: rows.set.bind(rows) } as unknown as SyncKvStorage
  const env = { ROOMS: { getByName: () => room } } as unknown as ServiceEnv

  const index = new SocketIndex(kv, env)
  const token = { userId: 'ada', issuedAtMs: 0, loggedInAtMs: 0, isEnrolled: true }
  for (let number = 0; number < OBJECTS_PER_LOGIN_MAX; number++) {
    index.add(token, { binding: 'ROOMS', name: `room ${number}` })
  }

  return index
}

it('makes one survey for all sockets that arrive together', async () => {
  const hasSocketsOf = vi.fn(async () => false)
  const index = createFullIndex({ hasSocketsOf })

  const outcomes = await Promise.all(Array.from({ length: 300 }, () => index.dropUnused('ada')))

  expect(new Set(outcomes)).toEqual(new Set([true]))
  expect(hasSocketsOf).toHaveBeenCalledTimes(32)
})

it('ends a revocation although the objects never answer, and counts them', async () => {
  vi.useFakeTimers()
  onTestFinished(() => void vi.useRealTimers())
  const index = createFullIndex({ recheckSockets: () => new Promise(() => {}) })

  const rechecking = index.recheck({ userId: 'ada', peerIds: [] })
  await vi.advanceTimersByTimeAsync(RECHECK_TIMEOUT_MS)

  expect(await rechecking).toBe(OBJECTS_PER_LOGIN_MAX)
})
