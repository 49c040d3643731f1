// Tests that an open edge deletes idle documents, and that it decodes document ids in URLs
// correctly.

import { afterAll, beforeAll, expect, it } from 'vitest'
import { openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { parseUrl } from '../../../../client/features/documents/vault/document-url.ts'
import { getFeatureHost } from '../../../../client/host/feature-registry.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import { NO_BYTES } from '../../../../protocol/core/base/units.ts'
import { DocumentAcl } from '../../../../protocol/features/documents/acl.ts'
import { EntrySignatures } from '../../../../protocol/features/documents/crypto/signatures.ts'
import { encodeLogEntry } from '../../../../protocol/features/documents/entry.ts'
import { documentFrame, RESULTS } from '../../../../protocol/features/documents/frames.ts'
import { openClient } from '../../../support/clients/clients.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { accessOf, body, rawSocket, saved, shows, synced } from '../helpers.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { DOCUMENT_IDLE_MS: 1_000 } })
})
afterAll(() => edge.stop())

/** Opens a socket as a non-member, and sends a frame that the log refuses as `unexpected`. */
async function visit(id: Uint8Array) {
  const self = { accessKey: new Uint8Array(32) }
  const { closed, frames } = await rawSocket(
    edge.url,
    { id, self },
    { messages: [documentFrame('left')] },
  )

  return { reason: await closed, aclVersion: frames('denied')[0]?.number }
}

it('an open edge deletes an idle document, and a member uploads it again', async () => {
  const waypost = await openClient(edge.url)
  const ada = await openPrivateDocument(waypost, 'idle').ready
  body(ada).insert(0, 'kept')
  const link = await ada.members.invite('read')
  await saved(ada)
  await ada.close()
  const id = parseUrl(link)?.id as Uint8Array
  await expect.poll(async () => (await visit(id)).aclVersion, { interval: 500 }).toBe(0)
  await synced(await openPrivateDocument(waypost, 'idle').ready)
  await shows(await openPrivateDocument(await openClient(edge.url), link).ready, 'kept')
})

it('the log server verifies entries against the document id even if the id is percent-encoded in the URL', async () => {
  const waypost = await openClient(edge.url)
  const ada = await openPrivateDocument(waypost, 'spelling').ready
  await synced(ada)
  const access = await accessOf(waypost, ada.url)
  const path = toBase64url(access.id).replace(
    /./,
    (letter) => `%${letter.charCodeAt(0).toString(16)}`,
  )
  const { socket, frames, firstPage } = await rawSocket(edge.url, access, { path })
  const fields = { kind: 'leave', schema: 0, version: 1, signer: 0, body: NO_BYTES } as const
  const signatures = new EntrySignatures(
    getFeatureHost(waypost, 'documents').suite,
    NO_BYTES,
    new DocumentAcl(),
  )

  const entry = await signatures.sign(access.self.key, {
    ...fields,
    previous: (await firstPage()).aclHash,
  })
  socket.send(documentFrame('append', 0, encodeLogEntry(entry)))
  await expect
    .poll(() => frames('result').map(({ number }) => RESULTS[number]))
    .toEqual(['not-allowed'])
  socket.close()
})
