// A Worker with an outdated cache can admit a removed device, and only the document's own check of
// the new socket finds that out. Other members would save the device's live edits meanwhile.

import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { createToken } from '../../../../client/features/server/index.ts'
import type { TokenStatus } from '../../../../protocol/core/access/revocation.ts'
import { documentFrame } from '../../../../protocol/features/documents/frames.ts'
import { TOKEN_SECRET } from '../../../support/clients/tokens.ts'
import { newUser, openUser } from '../../../support/clients/users.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { accessOf, rawSocket } from '../helpers.ts'

let edge: LocalEdge
beforeAll(async () => {
  const entry = 'test/features/documents/access/first-check.edge.ts'
  edge = await LocalEdge.start({ entry, vars: { TOKEN_SECRET } })
})
afterAll(() => edge.stop())

const answerChecks = (answer: TokenStatus | 'held') => fetch(`${edge.url}/checks?answer=${answer}`)

/** Resolves once the document has received two live edits from a socket that it is checking. */
async function editDuringCheck() {
  await answerChecks('valid')
  const userId = newUser('ada')
  const ada = await openUser(edge.url, userId, 1)
  const notes = await openPrivateDocument(ada, 'notes').ready
  await notes.sync()

  const access = await accessOf(ada, notes.url)
  const token = await createToken(TOKEN_SECRET, { userId })
  const connect = async () => {
    const connection = await rawSocket(edge.url, access, { token })
    onTestFinished(() => connection.socket.close())
    await connection.firstPage()

    return connection
  }

  const member = await connect()
  await answerChecks('held')
  const suspect = await connect()

  // Presence is not held, so its arrival shows that the edits before it have been handled.
  const marker = Uint8Array.of(3)
  suspect.socket.send(documentFrame('edit', 0, Uint8Array.of(1)).slice())
  suspect.socket.send(documentFrame('edit', 0, Uint8Array.of(2)).slice())
  suspect.socket.send(documentFrame('presence', 0, marker).slice())
  await expect
    .poll(() => member.frames('presence').map(({ payload }) => payload.slice(-1)))
    .toContainEqual(marker)

  const relayedEdits = () => member.frames('edit').flatMap(({ payload }) => [...payload])
  return { member, suspect, relayedEdits }
}

it('relays the live edits of a new socket, in order, once its token has proved valid', async () => {
  const { relayedEdits } = await editDuringCheck()
  expect(relayedEdits()).toEqual([])

  await answerChecks('valid')

  await expect.poll(relayedEdits).toEqual([1, 2])
})

it.each(['revoked', 'busy'] as const)('drops them if the check answers %s', async (status) => {
  const { member, suspect, relayedEdits } = await editDuringCheck()
  expect(relayedEdits()).toEqual([])

  await answerChecks(status)
  await suspect.closed
  member.socket.send(documentFrame('barrier').slice())
  await expect.poll(() => member.frames('result')).toHaveLength(1)

  expect(relayedEdits()).toEqual([])
})
