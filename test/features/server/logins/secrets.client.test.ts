// What depends on a server's secrets: that a backup is useless without them, that networks share no
// keys, and that an application can go on after one has leaked (docs/operations.md).

import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import * as Y from 'yjs'
import { type Attachment, attachments } from '../../../../client/attachments.ts'
import { openDocument, openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { createBackend } from '../../../../client/features/server/index.ts'
import { type ReadyWaypost, SERVER_USER_ID } from '../../../../client/index.ts'
import { findUser, replaceIdentity } from '../../../../client/users.ts'
import { codeOf, openClient } from '../../../support/clients/clients.ts'
import { ADMIN_TOKEN, runCli } from '../../../support/servers/cli.ts'
import { type EdgeVars, LocalEdge } from '../../../support/servers/local-edge.ts'
import { body, shows, text } from '../../documents/helpers.ts'
import { Browser, SECRETS } from './login-app.ts'

const ROOM = 'acme/board'
const NEW_SECRETS = {
  TOKEN_SECRET: 'a token secret that the first server never had',
  IDENTITY_SECRET: 'an identity secret that the first server never had',
}

const folder = mkdtempSync(join(tmpdir(), 'waypost-secrets-'))
afterAll(() => rmSync(folder, { recursive: true }))

/** Other tests' edges have a BACKEND_SECRET. These have only what the tutorial sets. */
const settings = (vars: EdgeVars) => ({ ADMIN_TOKEN, BACKEND_SECRET: '', ...vars })

async function startEdge(vars: EdgeVars): Promise<LocalEdge> {
  const edge = await LocalEdge.start({ vars: settings(vars), onLog: () => {} })
  onTestFinished(() => edge.stop())
  return edge
}

const logIn = (edge: LocalEdge, secrets: object, userId: string) =>
  new Browser(edge.url, secrets).logIn(userId)

function collectAlerts(waypost: ReadyWaypost): unknown[] {
  const alerts: unknown[] = []
  waypost.channel('alerts').on('message', (alert, { from }) => alerts.push([from.userId, alert]))
  return alerts
}

/** Resolves to the reason why the room's document does not open. It would keep trying. */
async function findDocumentFailure(waypost: ReadyWaypost) {
  await using document = openDocument(waypost.room(ROOM))
  return await new Promise<Error | undefined>((resolve) => {
    document.on('state', (_, error) => resolve(error))
  })
}

describe('a backup', () => {
  const file = join(folder, 'backup.gz')
  let payslip: Attachment
  let serverId: string

  beforeAll(async () => {
    const edge = await LocalEdge.start({ vars: settings(SECRETS) })
    try {
      const browser = await logIn(edge, SECRETS, 'ada')
      const ada = await browser.connect()
      const board = await openDocument(ada.room(ROOM)).ready
      body(board).insert(0, 'the salaries')
      payslip = await board.attach(new Blob(['the payslip']))
      board.doc.getArray('files').push([payslip])
      await board.sync()

      // Reading makes the backend store its own copy of the document.
      await browser.backend.readDocument(ROOM)
      await browser.backend.send('alerts', 'the bonus', { to: { userId: 'bob' } })
      serverId = (await findUser(ada, SERVER_USER_ID)).id
      await ada.close()

      expect((await runCli(['backup', edge.url, file])).code).toBe(0)
    } finally {
      await edge.stop()
    }
  })

  async function restoreWith(vars: EdgeVars): Promise<LocalEdge> {
    const edge = await startEdge(vars)
    expect((await runCli(['restore', edge.url, file])).code).toBe(0)
    return edge
  }

  it('opens no document, attachment or mail under new secrets', async () => {
    const edge = await restoreWith(NEW_SECRETS)
    const browser = await logIn(edge, NEW_SECRETS, 'invented')
    const thief = await browser.connect()
    expect(await findDocumentFailure(thief)).toMatchObject({
      message: expect.stringContaining('IDENTITY_SECRET'),
      hint: expect.stringContaining('Put the former value back'),
    })
    expect(await codeOf(browser.backend.readDocument(ROOM))).toBe('identity-conflict')

    // The thief owns this edge, and so can give its backend and its users new identities.
    await edge.restart(settings({ ...NEW_SECRETS, BACKEND_KEY_VERSION: 2 }))
    const board = await openDocument(thief.room(ROOM)).ready
    await board.sync()
    expect(text(board)).toBe('')
    // Only the reference in the document has the key of an attachment.
    expect(board.doc.getArray('files').length).toBe(0)

    const impostor = await logIn(edge, NEW_SECRETS, 'bob')
    expect(await codeOf(impostor.connect())).toBe('identity-conflict')
    const alerts = collectAlerts(await impostor.connect({ replace: { identity: true } }))
    await browser.backend.send('alerts', 'later', { to: { userId: 'bob' } })
    await expect.poll(() => alerts).toEqual([[SERVER_USER_ID, 'later']])
  })

  it("contains no plain text, and no value that yields the backend's identity", async () => {
    const json = gunzipSync(readFileSync(file)).toString()
    const values = [...new Set(json.match(/[\w+/-]{16,}/g))].map((value) =>
      Buffer.from(value, 'base64'),
    )
    const everything = Buffer.concat([Buffer.from(json), ...values]).toString('latin1')
    expect(everything).toContain(ROOM)
    expect(everything.match(/the (salaries|payslip|bonus)/g)).toBeNull()
    expect(everything.includes(payslip.key)).toBe(false)
    expect(everything.includes(Buffer.from(payslip.key, 'base64').toString('latin1'))).toBe(false)

    const edge = await startEdge({})
    for (const [index, value] of values.filter(({ length }) => length === 32).entries()) {
      const identity = { name: `guess-${index}`, secret: () => new Uint8Array(value) }
      const guess = await openClient(edge.url, { identity, directory: folder, features: [] })
      expect(guess.id).not.toBe(serverId)
      await guess.close()
    }
  })

  it('opens all of them under the same secrets, even after a start with the wrong one', async () => {
    const edge = await restoreWith({ ...SECRETS, IDENTITY_SECRET: NEW_SECRETS.IDENTITY_SECRET })
    const browser = await logIn(edge, SECRETS, 'bob')
    expect(await codeOf(browser.backend.readDocument(ROOM))).toBe('identity-conflict')

    await edge.restart(settings(SECRETS))
    const bob = await browser.connect()
    const alerts = collectAlerts(bob)

    await shows(await openDocument(bob.room(ROOM)).ready, 'the salaries')
    expect(await (await attachments.download(bob, payslip)).text()).toBe('the payslip')
    await expect.poll(() => alerts).toEqual([[SERVER_USER_ID, 'the bonus']])
  })
})

it("gives a user, the backend and a room's document other keys in each network", async () => {
  const edge = await startEdge(SECRETS)

  async function keysIn(network: string): Promise<string[]> {
    const backend = createBackend(SECRETS, { edge: edge.url, network })
    const auth = (init: RequestInit) =>
      backend.authorize(new Request('https://app.example/', init), { userId: 'admin' })

    // The login must arrive at the same keys that the server has published for this user.
    await backend.addUsers(['admin'])
    const admin = await openClient(edge.url, { auth, directory: join(folder, network) })
    const board = await openDocument(admin.room(ROOM)).ready

    return [admin.id, (await findUser(admin, SERVER_USER_ID)).id, board.id]
  }

  const acme = await keysIn('acme')
  const globex = await keysIn('globex')
  expect(acme.filter((key) => globex.includes(key))).toEqual([])
})

it('needs BACKEND_SECRET on an edge without IDENTITY_SECRET, and prefers it to that', async () => {
  const { TOKEN_SECRET } = SECRETS
  const edge = await startEdge({ TOKEN_SECRET })
  const browser = await logIn(edge, SECRETS, 'ada')
  const ada = await browser.connect()
  expect((await findDocumentFailure(ada))?.message).toContain('BACKEND_SECRET')
  await expect(browser.backend.readDocument(ROOM)).rejects.toThrow('BACKEND_SECRET')
  await browser.backend.revoke('bob')

  const BACKEND_SECRET = 'a secret from which only the backend is derived'
  await edge.restart(settings({ TOKEN_SECRET, BACKEND_SECRET }))
  await browser.backend.editDocument(ROOM, (doc) => doc.getText('body').insert(0, 'kept'))

  await edge.restart(settings({ ...SECRETS, BACKEND_SECRET }))
  await shows(await openDocument(ada.room(ROOM)).ready, 'kept')
})

it('goes on with new keys after IDENTITY_SECRET has leaked', async () => {
  const edge = await startEdge(SECRETS)
  const laptop = await logIn(edge, SECRETS, 'ada')
  const oldAda = await laptop.connect()
  const oldAlerts = collectAlerts(oldAda)
  const oldBoard = await openDocument(oldAda.room(ROOM)).ready
  for (const document of [oldBoard, await openPrivateDocument(oldAda, 'diary').ready]) {
    body(document).insert(0, 'kept')
    await document.sync()
  }

  await laptop.backend.send('alerts', 'before', { to: { userId: 'ada' } })
  await expect.poll(() => oldAlerts).toHaveLength(1)
  const oldBob = await (await logIn(edge, SECRETS, 'bob')).connect()
  await Promise.all([oldAda.close(), oldBob.close()])

  // The operator's steps.
  const saved = Y.encodeStateAsUpdate(await laptop.backend.readDocument(ROOM))
  await laptop.backend.deleteDocument(ROOM)
  await edge.restart(settings({ ...NEW_SECRETS, BACKEND_KEY_VERSION: 2 }))
  const backend = createBackend(NEW_SECRETS, { edge: edge.url })
  await backend.editDocument(ROOM, (doc) => Y.applyUpdate(doc, saved))

  // Ada returns on a device that has her old keys, and keeps her own documents.
  const { directory } = laptop
  const browser = await logIn(edge, NEW_SECRETS, 'ada')
  const { lost } = await replaceIdentity(await browser.connect({ directory }))
  const ada = await browser.connect({ directory })
  expect(lost).toEqual([])
  expect(ada.id).not.toBe(oldAda.id)
  await shows(await openPrivateDocument(ada, 'diary').ready, 'kept')

  // Her stored copy of the room's document may open once more, until she learns of its deletion.
  const openBoard = async () => {
    await using board = await openDocument(ada.room(ROOM)).ready
    await board.sync()
    return { isNew: board.id !== oldBoard.id, text: text(board) }
  }
  await expect.poll(openBoard).toEqual({ isNew: true, text: 'kept' })

  const alerts = collectAlerts(ada)
  await backend.send('alerts', 'after', { to: { userId: 'ada' } })
  await expect.poll(() => alerts).toEqual([[SERVER_USER_ID, 'after']])

  // Bob returns on a new device, and starts afresh.
  const phone = await logIn(edge, NEW_SECRETS, 'bob')
  expect(await codeOf(phone.connect())).toBe('identity-conflict')
  const bob = await phone.connect({ replace: { identity: true } })
  expect(bob.id).not.toBe(oldBob.id)
  await shows(await openDocument(bob.room(ROOM)).ready, 'kept')

  // The backend replaces its identity only once, so a wrong secret is still refused afterwards.
  await edge.restart(settings({ ...NEW_SECRETS, ...SECRETS, BACKEND_KEY_VERSION: 2 }))
  expect(await codeOf(laptop.backend.readDocument(ROOM))).toBe('identity-conflict')
})
