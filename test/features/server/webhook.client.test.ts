// Tests which changes a real edge reports to `backend.onDocumentChange()`. The contract suite
// covers the rate of the calls, and outages of the receiver.

import { once } from 'node:events'
import { createServer } from 'node:http'
import { text } from 'node:stream/consumers'
import { afterAll, beforeAll, expect, it } from 'vitest'
import {
  openDocument,
  openPrivateDocument,
  type SharedDocument,
} from '../../../client/features/documents/index.ts'
import {
  type Backend,
  createBackend,
  type DocumentChange,
} from '../../../client/features/server/index.ts'
import { newRoom, openClient } from '../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { newUser, openUser } from '../../support/clients/users.ts'
import { freePort, LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
let backend: Backend
let listener: (change: DocumentChange) => unknown

const app = createServer(async (incoming, response) => {
  const headers = incoming.headers as Record<string, string>
  const request = new Request('http://app/', {
    method: 'POST',
    headers,
    body: await text(incoming),
  })
  const { status } = await backend.onDocumentChange(listener)(request)
  response.writeHead(status).end()
})

beforeAll(async () => {
  const port = await freePort()
  await once(app.listen(port, '127.0.0.1'), 'listening')

  const DOCUMENT_WEBHOOK_URL = `http://localhost:${port}/api/changes`
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET, DOCUMENT_WEBHOOK_URL } })
  backend = createBackend({ TOKEN_SECRET }, { edge: edge.url })
})
afterAll(() => {
  app.close().closeAllConnections()
  return edge.stop()
})

async function write(opening: Promise<SharedDocument>): Promise<void> {
  const document = await opening
  document.doc.getText().insert(0, 'Hello')
  await document.sync()
}

it('reports edits and deletions of the documents that the server can open, and nothing else', async () => {
  const changes: DocumentChange[] = []
  listener = (change) => changes.push(change)
  const [edited, written, deleted] = [`acme/${newRoom()} ü/?`, newRoom(), newRoom()]

  const ada = await openUser(edge.url, newUser())
  await write(openPrivateDocument(ada, 'private').ready)
  await write(openDocument(ada.room(newRoom(), { password: 'of this test' })).ready)
  await (await openDocument(ada.room(newRoom())).ready).sync()
  await backend.readDocument(newRoom())

  await write(openDocument(ada.room(edited)).ready)
  await expect.poll(() => changes.length).toBe(1)

  const acme = createBackend({ TOKEN_SECRET }, { edge: edge.url, network: 'acme' })
  await acme.editDocument(written, (doc) => doc.getText().insert(0, 'Hi'))
  await expect.poll(() => changes.length).toBe(2)

  await backend.deleteDocument(deleted)
  await expect
    .poll(() => changes)
    .toEqual([
      { room: edited, network: 'default', isByServer: false, isDeleted: false },
      { room: written, network: 'acme', isByServer: true, isDeleted: false },
      { room: deleted, network: 'default', isByServer: true, isDeleted: true },
    ])
})

it('calls again by itself if the edge is killed during a call', async () => {
  const room = newRoom()
  const called = Promise.withResolvers<void>()
  listener = () => new Promise(() => called.resolve())

  const ada = await openClient(edge.url, withAccess({ userId: 'ada' }))
  await write(openDocument(ada.room(room)).ready)
  await called.promise
  await ada.close()
  await edge.kill()

  const contents = new Map<string, string>()
  listener = async (change) => {
    const doc = await backend.readDocument(change.room)
    contents.set(change.room, doc.getText().toString())
  }

  await edge.up()
  await expect.poll(() => contents.get(room)).toBe('Hello')
})
