// Tests how many objects the index of sockets asks when a user's list is full.

import { expect, it, vi } from 'vitest'
import { SocketIndex } from '../../../durable-objects/features/users/socket-index.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { OBJECTS_PER_LOGIN_MAX } from '../../../protocol/features/users/limits.ts'

it('makes one survey for all sockets that arrive together', async () => {
  const rows = new Map<string, unknown>()
  const kv = { get: rows.get.bind(rows), put: rows.set.bind(rows) } as unknown as SyncKvStorage
  const hasSocketsOf = vi.fn(async () => false)
  const env = { ROOMS: { getByName: () => ({ hasSocketsOf }) } } as unknown as ServiceEnv

  const index = new SocketIndex(kv, env)
  const token = { userId: 'ada', issuedAtMs: 0, loggedInAtMs: 0, isEnrolled: true }
  for (let number = 0; number < OBJECTS_PER_LOGIN_MAX; number++) {
    index.add(token, { binding: 'ROOMS', name: `room ${number}` })
  }

  const outcomes = await Promise.all(Array.from({ length: 300 }, () => index.dropUnused('ada')))

  expect(new Set(outcomes)).toEqual(new Set([true]))
  expect(hasSocketsOf).toHaveBeenCalledTimes(32)
})
