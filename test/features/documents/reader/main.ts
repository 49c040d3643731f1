// An independent program that reads shared documents. It was written from
// protocol/features/documents/README.md and the page on admission, and imports no Waypost code. It
// prints a summary and the Y.Text named `body` as JSON.
//
//   node main.ts EDGE ROOM PASSWORD
//   node main.ts EDGE LINK             joins as a new member, which uses up the link

import { randomBytes } from 'node:crypto'
import * as Y from 'yjs'
import { derive, documentId, join, memberOf, passwordSeed, sha256, uint } from './crypto.ts'
import { NETWORK, openSocket } from './socket.ts'
import { Acl, KIND, verifiedUpdates } from './verify.ts'

export async function downloadByPassword(edge: string, room: string, password: string) {
  const seed = passwordSeed(NETWORK, room, password)
  const member = memberOf(seed)
  const id = documentId(member.id, derive(seed, 'salt'))
  using socket = await openSocket(edge, id, member, room)

  return { stored: await socket.readAll(), readKey: derive(seed, 'read') }
}

export async function downloadByUrl(edge: string, link: string) {
  const secret = Buffer.from(link.split('#waypost=')[1] ?? '', 'base64url')
  const [id, invitation, member] = [
    secret.subarray(0, 32),
    memberOf(secret.subarray(32, 64)),
    memberOf(randomBytes(32)),
  ]

  using invited = await openSocket(edge, id, invitation)
  const before = await invited.readAcl()
  const { slots, length, removals } = new Acl(before)
  const slot = slots.findIndex((each) => each.id.equals(invitation.id))
  const { envelope, role = 0, from = 0 } = slots[slot] ?? {}

  // Each removal after the invitation has given it a new envelope.
  const issuedIn = before.acl[Math.max(from, removals.at(-1)?.index ?? 0)]
  const keys = invitation.openEnvelope(envelope as Buffer, issuedIn?.previous as Buffer, role)
  const previous = before.acl.at(-1)?.hash as Buffer
  const ownEnvelope = member.envelopeOf(keys, previous, role)
  const claim = join(member.record, sha256(ownEnvelope))
  const proof = member.sign('waypost/1 document join', join(previous, uint(2, slot), claim))
  const header = join(
    Uint8Array.of(1, KIND.join),
    uint(2, 0),
    uint(2, length),
    uint(2, slot),
    previous,
  )

  const content = join(header, claim, proof)
  const signature = invitation.sign('waypost/1 document entry', sha256(id, content))
  await invited.append(join(uint(2, signature.length), signature, uint(2, 1), ownEnvelope, content))

  using socket = await openSocket(edge, id, member)
  return { stored: await socket.readAll(), readKey: keys.subarray(0, 32) }
}

if (import.meta.main) {
  const [edge = '', roomOrUrl = '', password] = process.argv.slice(2)
  const { stored, readKey } = await (password === undefined
    ? downloadByUrl(edge, roomOrUrl)
    : downloadByPassword(edge, roomOrUrl, password))

  const doc = new Y.Doc()
  Y.applyUpdate(doc, Y.mergeUpdates(verifiedUpdates(stored, readKey)))

  const { acl, checkpoint, log } = stored
  const body = doc.getText('body').toString()
  console.log(
    JSON.stringify({
      acl: acl.length,
      hasCheckpoint: checkpoint !== undefined,
      edits: log.length,
      body,
    }),
  )
}
