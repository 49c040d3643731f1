// Tests that shared caches may store the DHT's responses only if everyone may read them.

import { generateKeyPair } from '@libp2p/crypto/keys'
import { createIPNSRecord, marshalIPNSRecord } from 'ipns'
import { expect, it } from 'vitest'
import { createToken } from '../../../client/core/login/create-token.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { deployedWith } from '../../rooms/signaling-room/rooms.edge.ts'
import { passFor } from '../../support/clients/passes.ts'
import { TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { cidOf, fetchEdge, newPeer, putValue, randomBytes } from './http.edge.ts'

/** Stores a value and an IPNS record, and returns the paths of the cacheable responses. */
async function storeRecords(): Promise<string[]> {
  const value = randomBytes(100)
  const cid = await cidOf(value)
  await putValue(await newPeer(), value)

  const key = await generateKeyPair('Ed25519')
  const ipnsPath = `/routing/v1/ipns/${key.publicKey.toCID()}`
  const record = await createIPNSRecord(key, `/ipfs/${cid}`, 1n, 600_000)
  await fetchEdge(ipnsPath, {
    method: 'PUT',
    headers: { 'Content-Type': 'application/vnd.ipfs.ipns-record' },
    body: marshalIPNSRecord(record) as never,
  })

  return [`/v1/dht/records/${cid}`, `/routing/v1/providers/${cid}`, ipnsPath]
}

async function fetchScopes(paths: readonly string[], headers: Record<string, string> = {}) {
  const responses = await Promise.all(paths.map((path) => fetchEdge(path, { headers })))
  return responses.map((response) => response.headers.get('Cache-Control')?.split(',')[0])
}

it('marks cacheable responses as public on an open edge, and private on a closed one', async () => {
  const paths = await storeRecords()
  expect(await fetchScopes(paths)).toEqual(['public', 'public', 'public'])

  const pass = await passFor(randomBytes(32))
  const token = await createToken(TOKEN_SECRET, { rights: ['dht'] })
  const headers = { Authorization: `Bearer ${pass}.${toBase64url(utf8(token))}` }
  const scopes = await deployedWith({ TOKEN_SECRET }, () => fetchScopes(paths, headers))
  expect(scopes).toEqual(['private', 'private', 'private'])
})
