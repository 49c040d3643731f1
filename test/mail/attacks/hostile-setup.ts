// Sets up a separate malicious edge for each test, and opens peers that have mailboxes on it.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach } from 'vitest'
import { hasMailbox, type MailPeer, openMailPeer } from '../support/clients.ts'
import { type Box, HostileEdge } from './hostile-edge.ts'

export let edge: HostileEdge
let directory = ''

beforeEach(async () => {
  edge = await HostileEdge.start()
  directory = mkdtempSync(join(tmpdir(), 'waypost-mail-'))
})
afterEach(() => {
  edge.stop()
  rmSync(directory, { recursive: true, force: true })
})

export const anIdentity = () => ({ identity: crypto.randomUUID(), directory })

export async function opens(): Promise<MailPeer & { readonly box: Box }> {
  const peer = await openMailPeer(edge.url, anIdentity())
  await hasMailbox(peer)
  return { ...peer, box: edge.box(peer.id) }
}
