// Tests that a server reads the same entries from a `hostMap` as the players do.

import { expect, it } from 'vitest'
import * as Y from 'yjs'
import { hostMap } from '../../../client/features/documents/index.ts'
import { readHostMap } from '../../../client/features/server/index.ts'
import type { RoomHost } from '../../../client/index.ts'

it('lists the values that hosts have set, without those that they have deleted', () => {
  const doc = new Y.Doc()
  const host = { isSelf: true, term: 1 } as RoomHost
  const room = { name: 'match', now: () => 1, host }
  const results = hostMap(doc, 'results', room)

  results.set('final', { winner: 'ada' })
  results.set('cancelled', { winner: 'bob' })
  results.delete('cancelled')

  expect([...readHostMap(doc, 'results')]).toEqual([['final', { winner: 'ada' }]])
})
