// Tests `waypost serve` on a disk that is nearly full. A small file system needs privileges, so the
// command is told that its disk is full for as long as a file named `full` exists.

import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { attachments } from '../../../../client/attachments.ts'
import { openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { DISK_REPORTER } from '../../../../protocol/core/edge/allowance/full-disk.ts'
import { ExampleApp } from '../../../examples/example-app.ts'
import { body } from '../../../features/documents/helpers.ts'
import { hasMailbox, openMailPeer } from '../../../mail/support/clients.ts'
import { codeOf, openRoom } from '../../../support/clients/clients.ts'
import { deviceDirectory } from '../../../support/clients/users.ts'
import { ServedEdge } from '../../../support/servers/served-edge.ts'

const PRELOAD = `
  const fs = require('node:fs')
  const { statfs } = fs.promises
  fs.promises.statfs = async (path) => ({
    ...(await statfs(path)),
    ...(fs.existsSync('full') && { bavail: 1_000 }),
  })
  require('node:module').syncBuiltinESMExports()

  const isWrangler = (path) => path.includes('wrangler-dist')
  if (process.argv.includes('serve')) {
    process.on('exit', () => console.log('has wrangler:', Object.keys(require.cache).some(isWrangler)))
  }
`

function serve(app: ExampleApp): Promise<ServedEdge> {
  onTestFinished(() => app.remove())
  app.write('preload.cjs', PRELOAD)
  return ServedEdge.start({ folder: app.folder, env: { NODE_OPTIONS: '--require ./preload.cjs' } })
}

it('refuses new data on a nearly full disk, but still reads and deletes, and then recovers', async () => {
  const app = new ExampleApp('edge')
  await using edge = await serve(app)
  const open = (identity: string) =>
    openMailPeer(edge.url, { identity, directory: deviceDirectory(1) })
  const [ada, offline] = [await open('ada'), await open('bob')]
  await Promise.all([hasMailbox(ada), hasMailbox(offline)])

  const notes = await openPrivateDocument(ada.waypost, 'notes').ready
  const old = await openPrivateDocument(offline.waypost, 'old').ready
  body(old).insert(0, 'stored')
  await old.sync()
  const oldUrl = await old.members.invite('admin')
  const shared = await openPrivateDocument(ada.waypost, oldUrl).ready
  await offline.waypost.close()

  const upload = () => attachments.upload(ada.waypost, new Blob(['photo']))
  const send = (text: string) => ada.mail.send(text, { to: offline.id })
  const [photo] = await Promise.all([upload(), send('before'), notes.sync()])

  app.write('full', '')
  await expect.poll(() => edge.output).toContain('nearly full')

  // The operator hears of it before any user is refused.
  const readHealth = async () => (await fetch(`${edge.url}/health`)).json()
  await expect
    .poll(readHealth, { timeout: 40_000, interval: 1_000 })
    .toMatchObject({ status: 'quota', reason: expect.stringContaining('disk') })

  // A client cannot report that there is space.
  const headers = { 'CF-Connecting-IP': DISK_REPORTER }
  await fetch(`${edge.url}/${DISK_REPORTER}`, { method: 'PUT', headers, body: 'false' })

  body(notes).insert(0, 'waits')
  expect(await codeOf(notes.sync())).toBe('quota')
  expect(await codeOf(send('during'))).toBe('quota')
  await expect(upload()).rejects.toThrow('disk is nearly full')

  const bob = await open('bob')
  await expect.poll(bob.messages).toEqual(['before'])
  await openRoom(edge.url, [{}, {}])
  await (await openPrivateDocument(bob.waypost, 'old').ready).sync()
  expect(await (await attachments.download(bob.waypost, photo)).text()).toBe('photo')
  await attachments.delete(ada.waypost, photo)
  await shared.delete()

  rmSync(join(app.folder, 'full'))
  await expect.poll(() => edge.output).toContain('has space again')
  await Promise.all([upload(), send('after')])
  await expect.poll(() => notes.saved, { timeout: 60_000 }).toBe('edge')
  await expect.poll(bob.messages).toEqual(['before', 'after'])
})

it('does not load wrangler into the process that keeps running', async () => {
  await using edge = await serve(new ExampleApp('edge'))
  await edge.terminate()

  expect(edge.output).toContain('has wrangler: false')
})
