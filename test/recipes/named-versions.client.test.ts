// Runs the functions of docs/recipes/named-versions.md against a real edge. They need none of the
// other recipes' libraries, so this file runs without setup.ts.

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { openDocument, type SharedDocument } from '../../client/features/documents/index.ts'
import { root } from '../../scripts/paths.ts'
import { codeOf, newRoom, openClient } from '../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../support/clients/tokens.ts'
import { LocalEdge } from '../support/servers/local-edge.ts'

const folder = mkdtempSync(join(tmpdir(), 'waypost-recipe-'))
let recipe: typeof import('./generated/named-versions/versions.ts')
let edge: LocalEdge

beforeAll(async () => {
  const page = readFileSync(join(root, 'docs/recipes/named-versions.md'), 'utf8')
  const [code = ''] = /^\/\/ versions\.ts\n.*?(?=^```)/ms.exec(page) ?? []
  const file = join(folder, 'versions.mts')
  const resolved = code
    .replace('waypost/attachments', import.meta.resolve('../../client/attachments.ts'))
    .replace('yjs', import.meta.resolve('yjs'))

  writeFileSync(file, resolved)
  recipe = await import(pathToFileURL(file).href)
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET } })
})

afterAll(async () => {
  await edge?.stop()
  rmSync(folder, { recursive: true })
})

async function enter(room: string, access: Parameters<typeof withAccess>[0], password?: string) {
  const waypost = await openClient(edge.url, withAccess(access))
  const notes = openDocument(waypost.room(room, { password }))

  return { waypost, notes, text: notes.doc.getText('body') }
}

const namesIn = (notes: SharedDocument) => recipe.listVersions(notes).map(({ name }) => name)

it.each([
  ['logins', undefined],
  ['a password', crypto.randomUUID()],
])("a writer previews and restores another's version, in a room with %s", async (_, password) => {
  const room = newRoom()
  const ada = await enter(room, { userId: 'ada' }, password)
  ada.text.insert(0, 'The plan')
  await recipe.saveVersion(ada.notes, 'Draft')
  ada.text.insert(0, 'Forget: ')
  await ada.notes.sync()

  const bob = await enter(room, { userId: 'bob' }, password)
  await bob.notes.sync()
  const draft = await recipe.loadVersion(bob.waypost, recipe.listVersions(bob.notes)[0]!)
  expect([`${draft.doc.getText('body')}`, `${bob.text}`]).toEqual(['The plan', 'Forget: The plan'])

  // Restoring keeps the list, including a version that was saved during the preview.
  const final = await recipe.saveVersion(ada.notes, 'Final')
  await ada.notes.sync()
  await recipe.restoreVersion(bob.notes, draft)
  await ada.notes.sync()
  expect([`${ada.text}`, namesIn(ada.notes)]).toEqual(['The plan', ['Final', 'Draft']])

  await recipe.restoreVersion(ada.notes, await recipe.loadVersion(ada.waypost, final))
  await recipe.deleteVersion(ada.notes, final)
  await ada.notes.sync()
  await bob.notes.sync()
  expect([`${bob.text}`, namesIn(bob.notes)]).toEqual(['Forget: The plan', ['Draft']])
})

it('a reader can preview a version, but cannot restore it', async () => {
  const room = newRoom()
  const ada = await enter(room, { userId: 'ada' })
  ada.text.insert(0, 'The plan')
  const draft = await recipe.saveVersion(ada.notes, 'Draft')
  ada.text.insert(0, 'Forget: ')
  await ada.notes.sync()

  const cy = await enter(room, { userId: 'cy', readOnly: [room] })
  const version = await recipe.loadVersion(cy.waypost, draft)
  expect(`${version.doc.getText('body')}`).toBe('The plan')
  expect(await codeOf(recipe.restoreVersion(cy.notes, version))).toBe('not-allowed')
  expect(`${cy.text}`).toBe('Forget: The plan')
})
