// An object is added to the backup catalog only if its class reports its first write
// (durable-objects/core/storage-events.ts). This test uses every store in BACKED_UP_STORES as an
// application would, so it detects any class that omits this report.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { openDht } from '../../../../client/dht/index.ts'
import { openAgreement } from '../../../../client/features/agreement/index.ts'
import { openPrivateDocument } from '../../../../client/features/documents/index.ts'
import { createBackend } from '../../../../client/features/server/index.ts'
import { peerIdText } from '../../../../protocol/core/identity/peer-id.ts'
import {
  BACKED_UP_STORES,
  type StoredObject,
  storeName,
} from '../../../../protocol/features/admin/recovery/catalog.ts'
import { hasMailbox, openMailPeer } from '../../../mail/support/clients.ts'
import { openClient } from '../../../support/clients/clients.ts'
import { CLOSED } from '../../../support/clients/tokens.ts'
import { newUser, openUser } from '../../../support/clients/users.ts'
import { ADMIN_TOKEN } from '../../../support/servers/cli.ts'
import { LocalEdge } from '../../../support/servers/local-edge.ts'

const ONLY_WHEN_CLOSED: readonly string[] = ['users', 'BACKENDS']

it('the backup catalog lists an object of every backed-up store after its first write, but not after a read', async () => {
  const edge = await LocalEdge.start({ vars: { ADMIN_TOKEN, AGREEMENT_ROOMS: 'hall' } })
  onTestFinished(() => edge.stop())
  const directory = mkdtempSync(join(tmpdir(), 'waypost-stores-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const headers = { Authorization: `Bearer ${ADMIN_TOKEN}`, 'Content-Type': 'application/json' }
  const listed = async ({ url } = edge) => {
    const answer = await fetch(`${url}/v1/backup/objects`, { headers })
    const { objects } = (await answer.json()) as { objects: StoredObject[] }
    return [...new Set(objects.map(storeName))].sort()
  }

  const ada = await openClient(edge.url)
  const room = await ada.room('hall').ready
  await fetch(`${edge.url}/network/blacklist`, { headers })
  expect(await listed()).toEqual([])

  await hasMailbox(await openMailPeer(edge.url, { identity: 'bob', directory }))
  await (await openPrivateDocument(ada, 'notes').ready).attach(new Blob(['a photo']))
  await (await openDht(ada).ready).put(Uint8Array.of(1))
  await openAgreement(room, { members: [ada.id] }).ready
  const body = JSON.stringify({ id: peerIdText(new Uint8Array(32)), reason: 'admin' })
  await fetch(`${edge.url}/network/blacklist`, { method: 'POST', headers, body })
  await expect
    .poll(() => listed())
    .toEqual(BACKED_UP_STORES.filter((store) => !ONLY_WHEN_CLOSED.includes(store)).toSorted())

  // Only a closed edge has users and a backend.
  const closed = await LocalEdge.start({ vars: { ADMIN_TOKEN, ...CLOSED } })
  onTestFinished(() => closed.stop())
  await openUser(closed.url, newUser())
  await expect.poll(() => listed(closed)).toContain('users')

  const backend = createBackend(CLOSED, { edge: closed.url })
  await backend.editDocument('hall', (doc) => doc.getText().insert(0, 'text'))
  await expect.poll(() => listed(closed)).toContain('BACKENDS')
})
