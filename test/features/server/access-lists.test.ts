// Tests which lists the login handler puts into tokens, if the application's do not fit into one.

import { describe, expect, it, vi } from 'vitest'
import {
  decideKeptRooms,
  decideScopes,
  findShortLists,
  type GivenLists,
  narrowSharedLists,
  type RoomList,
} from '../../../client/features/server/access-lists.ts'
import { DOCUMENT_SCOPE, isReadOnly, matches } from '../../../protocol/core/access/access.ts'

const MANY_ROOMS = Array.from({ length: 10_000 }, (_, index) => `doc/${index}`)
const MANY_IDS = Array.from({ length: 100 }, (_, index) => `${index}`.padStart(43, 'A'))
const [ID = '', OTHER_ID = ''] = MANY_IDS

async function decide(given: GivenLists, ...scopes: string[]) {
  return Object.fromEntries(await decideScopes(given, scopes))
}

describe('the shared token', () => {
  it('has short lists as they are', () => {
    const lists = { rooms: ['team', 'chat/*'], readOnly: ['chat/news'], moderates: ['team'] }
    expect(findShortLists(lists)).toEqual(lists)
  })

  it('grants no room by a prefix whose read-only rooms it cannot list', () => {
    const given = { rooms: ['doc/*'], readOnly: MANY_ROOMS }

    expect(findShortLists(given)).toBeUndefined()
    expect(matches(narrowSharedLists(given).rooms, 'doc/1')).toBe(false)
  })

  it.each([ID, '*'])('keeps a private document read-only by the entry %s', (entry) => {
    const lists = narrowSharedLists({ rooms: MANY_ROOMS, readOnly: [...MANY_ROOMS, entry] })

    expect(matches(lists.documents, ID)).toBe(true)
    expect(isReadOnly(lists, { document: ID })).toBe(true)
  })

  it('grants no private document if it cannot list the read-only ones', () => {
    expect(matches(narrowSharedLists({ readOnly: MANY_IDS }).documents, ID)).toBe(false)
  })
})

describe('a scoped token', () => {
  it('grants one room, with the role that the long lists give', async () => {
    const given = { rooms: ['doc/*'], readOnly: MANY_ROOMS, moderates: ['doc/new*'] }

    expect(await decide(given, 'doc/1', 'doc/new', 'secret')).toEqual({
      'doc/1': { rooms: ['doc/1'], documents: [], readOnly: ['doc/1'], moderates: [] },
      'doc/new': { rooms: ['doc/new'], documents: [], readOnly: [], moderates: ['doc/new'] },
    })
  })

  it('grants one private document, with its role', async () => {
    const given = { documents: MANY_IDS, readOnly: [ID] }
    const [scope, otherScope] = [DOCUMENT_SCOPE + ID, DOCUMENT_SCOPE + OTHER_ID]

    expect(await decide(given, scope, otherScope, DOCUMENT_SCOPE + 'B'.repeat(43))).toEqual({
      [scope]: { rooms: [], documents: [ID], readOnly: [ID] },
      [otherScope]: { rooms: [], documents: [OTHER_ID], readOnly: [] },
    })
  })

  it('is never issued for a name that would act as a prefix', async () => {
    const rooms = vi.fn((wanted: string[]) => wanted.filter((name) => name !== 'admins'))

    expect(await decide({ rooms }, '*', 'admin*', `${DOCUMENT_SCOPE}*/`)).toEqual({})
    expect(rooms).not.toHaveBeenCalled()
  })

  it('is not issued if a function seems to make private documents read-only', async () => {
    await expect(decide({ readOnly: () => ['*'] }, 'team')).rejects.toThrow('as a list')
  })

  it('is not issued if a function forgets to return its list', async () => {
    const rooms = (() => {}) as unknown as RoomList
    await expect(decide({ rooms }, 'team')).rejects.toThrow('`rooms` must return a list')
  })
})

describe('the rooms that a revocation keeps', () => {
  const all = (wanted: string[]) => wanted

  it('can be ten thousand', async () => {
    const rooms = Array.from({ length: 10_000 }, () => `doc/${crypto.randomUUID()}`)
    expect(await decideKeptRooms({ rooms: all, readOnly: all }, rooms)).toEqual({
      rooms,
      readOnly: rooms,
    })
  })

  it('fit into the request, however long a user has made their names', async () => {
    const kept = await decideKeptRooms(
      { rooms: all, readOnly: all },
      MANY_ROOMS.map((room) => room.padEnd(128, '語')),
    )
    expect(Buffer.byteLength(JSON.stringify(kept))).toBeLessThan(1_000_000)
  })
})
