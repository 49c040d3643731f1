// Tokens that restrict documents, with a real edge. peer-rights.client.test.ts covers the same
// rules between peers.

import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { Replica } from '../../../../client/features/documents/replica.ts'
import { derivePrivateAccess } from '../../../../client/features/documents/vault/access.ts'
import { getOpenVaults } from '../../../../client/features/documents/vault/open-vaults.ts'
import { type Access, createToken } from '../../../../client/features/server/index.ts'
import { getFeatureHost } from '../../../../client/host/feature-registry.ts'
import { toBase64url } from '../../../../protocol/core/base/formats/encoding.ts'
import {
  CATALOGUE_SALT,
  documentId,
} from '../../../../protocol/features/documents/crypto/document-id.ts'
import { closeDiscarding } from '../../../support/clients/clients.ts'
import { connectInNode, type NodeOptions } from '../../../support/clients/node-client.ts'
import { TOKEN_SECRET, withAccess } from '../../../support/clients/tokens.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'
import { body, rawSocket, saved, shows, text } from '../helpers.ts'

let edge: LocalEdge
beforeAll(async () => {
  edge = await LocalEdge.start({ vars: { TOKEN_SECRET, ACCESS_LEASE_MS: 2_000 } })
})
afterAll(() => edge.stop())

async function client(options: NodeOptions) {
  const waypost = await connectInNode(edge.url, { relayOnly: true, ...options })
  onTestFinished(() => closeDiscarding(waypost))
  return waypost
}

/**
 * An application's server, which issues a short token for the one document that the client asks
 * for.
 */
const server = (accessTo: (document: string) => Access) => ({
  token: (_room?: string, document?: string) =>
    createToken(TOKEN_SECRET, {
      documents: [],
      expiresAt: new Date(Date.now() + 2_000),
      ...(document && accessTo(document)),
    }),
})

it('lets the server grant one document, make it read-only and revoke it while another document stays open', async () => {
  const grants = new Map<string, 'write' | 'read' | 'none'>()
  const accessTo = (id: string) => ({
    documents: grants.get(id) === 'none' ? [] : [id],
    readOnly: grants.get(id) === 'read' ? [id] : [],
  })
  const [ada, bob] = await Promise.all([client(withAccess({})), client(server(accessTo))])
  const spec = await openPrivateDocument(ada, 'spec').ready
  const bobsSpec = await openPrivateDocument(bob, await spec.members.invite('write')).ready
  const diary = await openPrivateDocument(bob, 'diary').ready
  expect(bobsSpec.id).toBe(spec.id)
  body(bobsSpec).insert(0, 'granted')
  await saved(bobsSpec)
  await bobsSpec.close()

  grants.set(spec.id, 'read')
  const readOnly = await openPrivateDocument(bob, spec.url).ready
  body(readOnly).insert(0, 'NO ')
  await expect.poll(() => readOnly.error?.code).toBe('read-only')

  grants.set(spec.id, 'none')
  await expect.poll(() => readOnly.error?.message).toContain('the user may not open this document')
  body(spec).insert(0, 'secret, ')
  body(diary).insert(0, 'still mine')
  await Promise.all([saved(spec), saved(diary)])
  await shows(spec, 'secret, granted')
  expect(text(readOnly)).toBe('NO granted')
})

it("admits a restricted user to their own catalogue, but not to another user's", async () => {
  const restricted = withAccess({ documents: [], readOnly: ['*'] })
  const host = getFeatureHost(await client(restricted), 'documents')
  const vaults = getOpenVaults(host.waypost)
  const access = await derivePrivateAccess(host, 'catalogue')
  const catalogue = await Replica.load(vaults, access)
  await vaults.connect(catalogue.vault)
  body(catalogue).insert(0, 'listed')
  await catalogue.sync()
  expect(catalogue.vault.id).toBe(
    toBase64url(await documentId(host.suite.hash, host.self.bytes, CATALOGUE_SALT)),
  )
  const stranger = await rawSocket(edge.url, access, { token: await restricted.token() })
  expect(await stranger.closed).toContain('not-allowed')
})
