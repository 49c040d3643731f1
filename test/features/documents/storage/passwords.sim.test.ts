// Tests what a device keeps of a room's password.

import { expect, it } from 'vitest'
import { openRoomCopy, SETTLE_MS } from '../../../sim/clients/document-copy.ts'
import { startTeam } from '../../../sim/clients/team.ts'

// The slow derivation normalizes a password, so it turns these two spellings into the same key. A
// fast hash of the text tells them apart, as it would tell a thief's guesses apart.
const PASSWORD = 'caf\u00e9'
const OTHER_SPELLING = 'cafe\u0301'

it('stores nothing that depends on a guessable password except through the slow derivation', async () => {
  const team = await startTeam()
  const tab = await team.device('ada').open()

  const visit = async (password: string) => {
    const notes = await openRoomCopy(tab, 'notes', password)
    await team.advance(SETTLE_MS)
    await notes.run(({ room }) => room.close())
    await team.advance(SETTLE_MS)

    const entries = await tab.run((waypost) =>
      team.sdk.getFeatureHost(waypost, 'documents').storage.list(''),
    )

    // Each visit also adds to the user's list of documents.
    const keys = entries.map(([key]) => key).filter((key) => !/^(log|pending|opened)\//.test(key))
    return { id: notes.document.id, keys }
  }

  const first = await visit(PASSWORD)
  expect(await visit(OTHER_SPELLING)).toEqual(first)
  expect((await visit('wrong')).id).not.toBe(first.id)
})
