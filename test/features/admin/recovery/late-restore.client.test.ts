// Tests `npx waypost restore` on an empty edge that users have reached first.

import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { openDocument } from '../../../../client/features/documents/index.ts'
import { createBackend } from '../../../../client/features/server/index.ts'
import { openClient } from '../../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../../support/clients/tokens.ts'
import { ADMIN_TOKEN, runCli } from '../../../support/servers/cli.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { body, shows, text } from '../../documents/helpers.ts'

/** Without logins, the room has a password. With them, the backend creates its document. */
async function startScene({ hasLogins = false } = {}) {
  const folder = mkdtempSync(join(tmpdir(), 'waypost-backup-'))
  const file = join(folder, 'backup.gz')
  const vars = { ADMIN_TOKEN, ...(hasLogins && { TOKEN_SECRET }) }
  const edge = await LocalEdge.start({ vars, onLog: () => {} })
  onTestFinished(() => edge.stop().then(() => rmSync(folder, { recursive: true })))

  const roomOptions = hasLogins ? {} : { password: crypto.randomUUID() }

  async function visit(userId: string) {
    const waypost = await openClient(edge.url, hasLogins ? withAccess({ userId }) : {})
    const document = await openDocument(waypost.room('team', roomOptions)).ready
    await document.sync()

    return { waypost, document }
  }

  return {
    edge,
    visit,
    restore: (...flags: string[]) => runCli(['restore', edge.url, file, ...flags]),

    async write(userId: string, content: string) {
      const { waypost, document } = await visit(userId)
      body(document).insert(0, content)
      await document.sync()
      await waypost.close()
    },

    async backUpAndLoseEverything() {
      expect(await runCli(['backup', edge.url, file])).toMatchObject({ code: 0 })
      await edge.kill()

      for (const name of readdirSync(edge.objects)) {
        rmSync(join(edge.objects, name), { recursive: true })
      }

      await edge.up()
    },
  }
}

it('restores a document that someone has only opened', async () => {
  const scene = await startScene()
  await scene.write('ada', 'saved')
  await scene.backUpAndLoseEverything()
  const early = await scene.visit('bob')

  expect(await scene.restore()).toEqual({ code: 0, output: expect.not.stringContaining('Skipped') })
  await shows(early.document, 'saved')
})

it('keeps a document that someone has edited, and exits with 1', async () => {
  const scene = await startScene()
  await scene.write('ada', 'saved')
  await scene.backUpAndLoseEverything()
  await scene.write('bob', 'newer')

  expect(await scene.restore()).toEqual({
    code: 1,
    output: expect.stringContaining('Skipped 1 object with data, in DOCUMENT_LOGS.'),
  })
  expect(text((await scene.visit('carol')).document)).toBe('newer')
})

it.each([{ hasNewKey: false }, { hasNewKey: true }])(
  'restores a document that the backend has created again for a visitor (%o)',
  async ({ hasNewKey }) => {
    const scene = await startScene({ hasLogins: true })
    const backend = createBackend({ TOKEN_SECRET }, { edge: scene.edge.url })
    await scene.write('ada', 'saved')
    if (hasNewKey) {
      await backend.revoke('ada')
    }

    await scene.backUpAndLoseEverything()
    const early = await scene.visit('bob')

    expect(await scene.restore('--only', 'DOCUMENT_LOGS')).toMatchObject({ code: 0 })
    await expect.poll(() => text(early.document), { timeout: 40_000 }).toBe('saved')

    body(early.document).insert(0, 'still ')
    await early.document.sync()
    expect(`${(await backend.readDocument('team')).getText('body')}`).toBe('still saved')
  },
  90_000,
)
