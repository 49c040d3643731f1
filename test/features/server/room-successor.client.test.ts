// A room starts a new document once the deletion of its last one can no longer be undone.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { openDocument } from '../../../client/features/documents/index.ts'
import { createBackend } from '../../../client/features/server/index.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { body, shows } from '../documents/helpers.ts'

let edge: LocalEdge

beforeAll(async () => {
  const entry = 'test/features/server/room-successor.edge.ts'
  edge = await LocalEdge.start({ entry, vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())

const visitor = () => openClient(edge.url, withAccess({}))
const setWeekOver = (isOver: boolean) => fetch(new URL(`/week?isOver=${isOver}`, edge.url))

it('says how to restore a deleted document for a week, and then starts an empty one', async () => {
  const backend = createBackend({ TOKEN_SECRET }, { edge: edge.url })
  const [room, ada, away] = [newRoom(), await visitor(), await visitor()]
  await backend.editDocument(room, (doc) => doc.getText('body').insert(0, 'old'))
  const board = await openDocument(ada.room(room)).ready
  const copy = await openDocument(away.room(room)).ready
  await shows(copy, 'old')
  await copy.close()

  await backend.deleteDocument(room)
  await expect.poll(() => board.error?.code).toBe('deleted')
  const refusal = { code: 'deleted', hint: expect.stringContaining('restoreDocument') }
  await expect(openDocument(ada.room(room)).ready).rejects.toMatchObject(refusal)
  await expect(backend.readDocument(room)).rejects.toMatchObject(refusal)

  await setWeekOver(true)
  const next = await openDocument(ada.room(room)).ready
  expect(await codeOf(backend.restoreDocument(room))).toBe('deleted')
  body(next).insert(0, 'new')
  await next.sync()

  expect(await codeOf(openDocument(away.room(room)).ready.then((old) => old.sync()))).toBe(
    'deleted',
  )
  await shows(await openDocument(away.room(room)).ready, 'new')
  expect((await backend.readDocument(room)).getText('body').toString()).toBe('new')

  // The first document now looks as it would after a restore from a backup. Deleting makes the
  // server look for the room's document again, and it must not return to the first.
  await setWeekOver(false)
  await backend.deleteDocument(room)
  await expect.poll(() => next.error?.code, { timeout: 5_000 }).toBe('deleted')
  await backend.restoreDocument(room)
  expect((await backend.readDocument(room)).getText('body').toString()).toBe('new')
})
