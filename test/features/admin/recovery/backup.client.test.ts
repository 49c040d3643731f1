// Tests `npx waypost backup` and `restore` with a real edge that loses its storage.

import {
  globSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { attachments } from '../../../../client/attachments.ts'
import { openFeed } from '../../../../client/features/documents/feeds/index.ts'
import { openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import { hasMailbox, openMailPeer } from '../../../mail/support/clients.ts'
import { openClient } from '../../../support/clients/clients.ts'
import { ADMIN_TOKEN, runCli } from '../../../support/servers/cli.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { body, saved, shows } from '../../documents/helpers.ts'

const folder = mkdtempSync(join(tmpdir(), 'waypost-backup-'))
const file = join(folder, 'backup.gz')
let edge: LocalEdge

beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { ADMIN_TOKEN }, onLog: () => {} })
})
afterAll(async () => {
  await edge?.stop()
  rmSync(folder, { recursive: true })
})

const person = (identity: string) => openMailPeer(edge.url, { identity, directory: folder })
const blacklist = async (init: RequestInit = {}) => {
  const headers = { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Content-Type': 'application/json' }
  return (await fetch(`${edge.url}/network/blacklist`, { headers, ...init })).text()
}

it('restore recovers mail, documents, attachments and the blacklist after the edge has lost its storage', async () => {
  const [ada, bob] = [await person('ada'), await person('bob')]
  await hasMailbox(bob)
  await bob.waypost.close()
  await ada.mail.send('before the backup', { to: bob.id })
  const document = await openPrivateDocument(ada.waypost, 'notes').ready
  body(document).insert(0, 'a shared text')
  const link = await document.members.invite('read')
  const photo = await document.attach(new Blob([new Uint8Array(5_000_000)]))
  await saved(document)
  await openFeed(document, 'comments').post('a post')
  await ada.waypost.close()
  const spammer = peerIdText(new Uint8Array(32).fill(1))
  await blacklist({
    method: 'POST',
    body: JSON.stringify({ network: 'default', id: spammer, reason: 'admin' }),
  })

  expect((await runCli(['backup', edge.url, file])).output).toMatch(
    /^Saved \d+ rows of \d+ objects/,
  )
  expect(statSync(file).mode & 0o077).toBe(0)
  expect(readFileSync(file).length).toBeGreaterThan(4_096)
  await edge.kill()

  for (const name of readdirSync(edge.objects)) {
    rmSync(join(edge.objects, name), { recursive: true })
  }

  await edge.up()
  expect(await blacklist()).not.toContain(spammer)

  expect((await runCli(['restore', edge.url, file])).output).toMatch(/^Restored [1-9]\d* objects/)
  expect((await runCli(['restore', edge.url, file])).output).toMatch(
    /^Restored 0 objects.*Skipped \d+ objects with data/s,
  )
  expect(await blacklist()).toContain(spammer)
  const restored = await openPrivateDocument(await openClient(edge.url), link).ready
  await shows(restored, 'a shared text')
  expect((await openFeed(restored, 'comments').ready).posts).toMatchObject([{ content: 'a post' }])
  const back = await person('bob')
  expect((await attachments.download(back.waypost, photo)).size).toBe(5_000_000)
  await expect.poll(() => back.messages()).toEqual(['before the backup'])

  expect((await runCli(['restore', edge.url, file, '--only', 'blacklist'])).output).toContain(
    'Skipped 1 object with data, in blacklist.',
  )

  // The restore puts the message into the mailbox again, and the client drops it as a duplicate.
  expect((await runCli(['restore', edge.url, file, '--replace'])).output).not.toContain('Skipped')
  await (await person('ada')).mail.send('after the restore', { to: bob.id })
  await expect.poll(() => back.messages()).toEqual(['before the backup', 'after the restore'])
})

it('restore refuses a damaged file and a wrong token, and says what is wrong', async () => {
  await runCli(['backup', edge.url, file])
  const damaged = join(folder, 'damaged.gz')
  writeFileSync(damaged, readFileSync(file).subarray(0, -10))
  expect(await runCli(['restore', edge.url, damaged])).toEqual({
    code: 1,
    output: expect.stringContaining('Nothing was restored'),
  })
  expect((await runCli(['backup', 'http://edge.example', file])).output).toContain(
    'over an unencrypted connection',
  )
  const before = readFileSync(file)
  expect((await runCli(['backup', edge.url, file], { ADMIN_TOKEN: 'wrong' })).output).toContain(
    'not the ADMIN_TOKEN',
  )
  expect(readFileSync(file).equals(before)).toBe(true)
})

it('backup names a damaged object, saves the others, and keeps the last complete backup', async () => {
  const cy = await person('cy')
  await hasMailbox(cy)
  const document = await openPrivateDocument(cy.waypost, 'diary').ready
  body(document).insert(0, 'still readable')
  await saved(document)
  await cy.waypost.close()
  await runCli(['backup', edge.url, file])
  const complete = readFileSync(file)

  await edge.kill()
  for (const database of globSync(`${edge.objects}/*RelayMailbox/${'?'.repeat(64)}.sqlite*`)) {
    writeFileSync(database, 'damaged'.repeat(2_000))
  }
  await edge.up()

  const { code, output } = await runCli(['backup', edge.url, file])
  expect(code).toBe(1)
  expect(output).toContain(`MAILBOXES default/${cy.id}`)
  expect(readFileSync(file).equals(complete)).toBe(true)

  const restore = [
    'restore',
    edge.url,
    `${file}.incomplete`,
    '--only',
    'DOCUMENT_LOGS',
    '--replace',
  ]
  expect((await runCli(restore)).output).toMatch(/^Restored [1-9]/)
})
