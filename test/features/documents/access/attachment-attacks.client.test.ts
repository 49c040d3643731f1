// Tests that the edge refuses a modified client that tries to change a document's attachments.

import { randomBytes } from 'node:crypto'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { TestEdge } from '../../../../cli/test-edge.ts'
import { type Attachment, attachments } from '../../../../client/attachments.ts'
import { attachFile, remove } from '../../../../client/features/attachments/index.ts'
import {
  openPrivateDocument,
  type PrivateDocument,
  type ReadyDocument,
} from '../../../../client/features/documents/index.ts'
import type { Access } from '../../../../client/features/server/index.ts'
import type { ReadyWaypost } from '../../../../client/index.ts'
import { CHUNK_BYTES } from '../../../../protocol/features/attachments/limits.ts'
import { codeOf, openClient } from '../../../support/clients/clients.ts'
import { TOKEN_SECRET, withAccess } from '../../../support/clients/tokens.ts'
import { startCloudEdge } from '../../../support/servers/cloud-edge.ts'
import { digestOf } from '../../attachments/helpers.ts'
import { accessOf } from '../helpers.ts'

const photo = new File([randomBytes(1.5 * CHUNK_BYTES)], 'photo.jpg', { type: 'image/jpeg' })
const cloud = { latencyMs: 0 }

async function expectPhoto(waypost: ReadyWaypost, attachment: Attachment) {
  const copy = await attachments.download(waypost, attachment)
  expect(await digestOf(copy.stream())).toBe(await digestOf(photo.stream()))
}

describe('on a closed edge', () => {
  let edge: TestEdge
  beforeAll(async () => {
    edge = await startCloudEdge({ cloud, vars: { TOKEN_SECRET } })
  })
  afterAll(() => edge.close())

  const client = (access: Access = {}) => openClient(edge.url, withAccess(access))

  /** Tries to upload and to delete as a modified client would, without its own checks. */
  async function attack(
    waypost: ReadyWaypost,
    { id, url }: ReadyDocument<PrivateDocument>,
    target: Attachment,
  ) {
    const { accessKey } = (await accessOf(waypost, url)).self
    const document: Parameters<typeof attachFile>[3] = {
      id,
      room: undefined,
      asWriter: async (_, send) => {
        await send(accessKey)
      },
    }

    return [
      await codeOf(attachFile(waypost, photo, {}, document)),
      await codeOf(remove(waypost, target, {}, document)),
    ]
  }

  it('a stranger, a reader and a removed member can neither upload nor delete', async () => {
    const [ada, bob] = [await client(), await client()]
    const notes = await openPrivateDocument(ada, 'notes').ready
    const attachment = await notes.attach(photo)
    const refused = ['not-allowed', 'not-allowed']
    expect(await attack(bob, notes, attachment)).toEqual(refused)

    const bobsNotes = await openPrivateDocument(bob, await notes.members.invite('read')).ready
    expect(await codeOf(bobsNotes.attach(photo))).toBe('read-only')
    expect(await attack(bob, notes, attachment)).toEqual(refused)

    await notes.sync()
    await notes.members.add(bob.id, 'write')
    expect(await attack(bob, notes, await notes.attach(photo))).toEqual(['none', 'none'])

    await notes.members.remove(bob.id)
    expect(await attack(bob, notes, attachment)).toEqual(refused)
    await expectPhoto(ada, attachment)
  })
})
