// Tests how a member recovers from a stolen key on an open edge, where there are no logins and no
// user directory.
import { afterAll, beforeAll, expect, it } from 'vitest'
import { listDocuments, openPrivateDocument } from '../../../client/features/documents/index.ts'
import { replaceIdentity } from '../../../client/users.ts'
import { body, saved, shows, text } from '../../features/documents/contents.ts'
import { openClient } from '../../support/clients/clients.ts'
import { deviceDirectory, secretOf } from '../../support/clients/users.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start()
})
afterAll(() => edge?.stop())

const openAda = (device: number, version: number) =>
  openClient(edge.url, {
    identity: { name: 'ada', secret: () => secretOf('ada', version) },
    directory: deviceDirectory(device),
  })
const replacement = { secret: () => secretOf('ada', 2) }

it('locks the old key out, and keeps the names, the roles and the unsent edits of another device', async () => {
  const [laptop, phone] = [await openAda(1, 1), await openAda(2, 1)]
  const spec = await openPrivateDocument(laptop, 'spec').ready
  body(spec).insert(0, 'spec')
  await saved(spec)
  const bobs = await openPrivateDocument(await openClient(edge.url), 'notes').ready
  await openPrivateDocument(laptop, await bobs.members.invite('write')).ready
  const left = await openPrivateDocument(phone, bobs.url).ready

  const { id, lost } = await replaceIdentity(laptop, replacement)
  expect(lost).toEqual([])
  await expect.poll(() => bobs.members.list()[1]).toMatchObject({ id, role: 'write' })
  await expect.poll(() => left.error?.reason).toBe('identity-replaced')
  body(bobs).insert(0, 'new')
  await saved(bobs)
  await shows(await openPrivateDocument(await openAda(1, 2), bobs.url).ready, 'new')
  expect(text(left), 'the old key reads nothing new').toBe('')

  left.doc.getMap('unsent').set('edit', true)
  await saved(left, 'device')
  expect(await replaceIdentity(phone, replacement)).toMatchObject({ id, lost: [] })
  await openPrivateDocument(await openAda(2, 2), bobs.url).ready
  await expect.poll(() => bobs.doc.getMap('unsent').get('edit')).toBe(true)

  const tablet = await openAda(3, 2)
  await listDocuments(tablet)
  await shows(await openPrivateDocument(tablet, 'spec').ready, 'spec')
})
