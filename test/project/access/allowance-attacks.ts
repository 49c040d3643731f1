// Attacks in which an anonymous client at a single IP address makes the edge store data. Each
// attack makes one round of writes, and resolves to false if the edge refuses a write with `quota`.

import { once } from 'node:events'
import { CID } from 'multiformats/cid'
import { sha256 } from 'multiformats/hashes/sha2'
import { expect } from 'vitest'
import { openAgreement } from '../../../client/features/agreement/index.ts'
import { openPrivateDocument } from '../../../client/features/documents/index.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { WIRE_VERSION } from '../../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../../protocol/core/wire/frames.ts'
import { signProviderList } from '../../../protocol/dht/crypto/provider-list.ts'
import { encodePutBatch } from '../../../protocol/mail/put-request.ts'
import {
  contactPut,
  type MailOwner,
  newEnvelope,
  newOwner,
  publicationOf,
} from '../../mail/support/participants.ts'
import { codeOf, newRoom, openClient } from '../../support/clients/clients.ts'
import { createSubprotocols, passFor } from '../../support/clients/passes.ts'

export type Attack = (url: string) => Promise<boolean>

const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))

export async function request(
  url: string,
  as: MailOwner,
  method: string,
  body?: Uint8Array | object,
) {
  const isBytes = body instanceof Uint8Array
  const headers = {
    Authorization: `Bearer ${await passFor(as.id)}`,
    'Content-Type': isBytes ? 'application/octet-stream' : 'application/json',
  }
  const response = await fetch(url, {
    method,
    headers,
    body: isBytes ? body.slice() : JSON.stringify(body),
  })

  const text = await response.text()
  return { status: response.status, body: text === '' ? {} : JSON.parse(text) }
}

async function isStored(...args: Parameters<typeof request>): Promise<boolean> {
  const { status, body } = await request(...args)
  if (status >= 300) {
    expect(body.error.code).toBe('quota')
  }

  return status < 300
}

export const openMailbox = (url: string, owner: MailOwner) =>
  isStored(`${url}/v1/mailboxes/${owner.text}/access`, owner, 'PUT', {
    keys: [toBase64url(owner.accessKey)],
    strangers: true,
  })

export const putEnvelope = async (url: string, owner: MailOwner, bytes?: number, ttlS?: number) => {
  const put = await contactPut(owner, { envelope: newEnvelope(bytes), ...(ttlS && { ttlS }) })
  return isStored(
    `${url}/v1/mailboxes/${owner.text}/messages`,
    owner,
    'POST',
    encodePutBatch([put]),
  )
}

const providers =
  (count: number): Attack =>
  async (url) => {
    const peer = await newOwner()
    const keys = Array.from({ length: count }, () => random(32))
    const list = await signProviderList(peer, keys, {
      ttlSeconds: 3_600,
      region: 'weur',
      createdMs: Date.now(),
    })

    return isStored(`${url}/v1/dht/providers`, peer, 'POST', list)
  }

/**
 * Each envelope expires earlier than the previous one, which forces the mailbox to reset its alarm.
 */
const envelopes =
  (bytes: number): Attack =>
  async (url) => {
    const owner = await newOwner()
    let isOpen = await openMailbox(url, owner)
    for (let index = 0; isOpen && index < 10; index++) {
      isOpen = await putEnvelope(url, owner, bytes, 3_600 - 60 * index)
    }

    return isOpen
  }

export const ATTACKS = {
  'single provider records': providers(1),
  'lists of provider records': providers(128),
  'DHT values': async (url) => {
    const value = random(60_000)
    return isStored(
      `${url}/v1/dht/records/${CID.createV1(0x55, await sha256.digest(value))}`,
      await newOwner(),
      'PUT',
      value,
    )
  },
  'mailboxes with prekeys': async (url) => {
    const owner = await newOwner()
    const prekeys = `${url}/v1/mailboxes/${owner.text}/prekeys`
    return (
      (await isStored(prekeys, owner, 'PUT', await publicationOf(owner, 64))) &&
      isStored(prekeys, owner, 'GET')
    )
  },
  'private mailboxes': async (url) =>
    isStored(`${url}/v1/private/mailbox`, await newOwner(), 'POST', {
      salt: toBase64url(random(16)),
      accessKey: toBase64url(random(32)),
      handled: [],
    }),
  'small envelopes': envelopes(4_096),
  'large envelopes': envelopes(262_144),
  'shared documents': async (url) => {
    await using waypost = await openClient(url)
    const document = openPrivateDocument(waypost, crypto.randomUUID())
    document.doc.getText().insert(0, 'a')
    await expect
      .poll(() => document.saved === 'edge' || document.error?.code === 'quota')
      .toBe(true)

    return (await codeOf(document.close())) === 'none'
  },
  agreements: async (url) => {
    await using waypost = await openClient(url)
    const room = await waypost.room(newRoom()).ready
    const agreement = openAgreement(room)

    // A refused handle keeps trying, so its `ready` would wait until the allowance is renewed.
    const isRefused = () => agreement.error?.code === 'quota'
    await expect.poll(() => agreement.state === 'online' || isRefused()).toBe(true)

    const code = isRefused() ? 'quota' : await codeOf(agreement.propose('key', 'value'))
    expect(['none', 'quota']).toContain(code)

    return code === 'none'
  },
} satisfies Record<string, Attack>

/** Opens a socket as a new peer. Resolves when the edge's first message arrives. */
export async function openSocket(url: string, path: string): Promise<WebSocket> {
  const [peer, session, none] = [random(32), random(16), new Uint8Array()]
  const offer = await createSubprotocols({
    kind: 'join',
    version: WIRE_VERSION,
    peer,
    session,
    hello: none,
    metadata: none,
  })

  const socket = new WebSocket(url.replace('http', 'ws') + path, offer)
  await once(socket, 'message')
  return socket
}

const connectOnce =
  (kind: 'rooms' | 'topics', act?: (socket: WebSocket) => void) => async (url: string) => {
    const socket = await openSocket(url, `/v1/${kind}/${crypto.randomUUID()}`)
    act?.(socket)
    socket.close()
    await once(socket, 'close')
  }

/**
 * Actions that a client can still perform after the allowance of its IP address is exhausted. None
 * of them is refused with `quota`.
 */
export const NUISANCES = {
  'joining rooms': connectOnce('rooms'),
  'subscribing to topics': connectOnce('topics'),
  'getting banned': connectOnce('rooms', (socket) => {
    for (let sent = 0; sent < 60; sent++) {
      socket.send(encode({ kind: 'refusal', code: 'internal', refusedType: 0, retryAfterMs: 0 }))
    }
  }),
  'refused requests': async (url) => {
    for (const path of ['/nothing-here', '/network/blacklist', '/v1/rooms/lobby']) {
      await (await fetch(url + path)).text()
    }
  },
  'reporting attempts': async (url) => {
    const { attempts } = await (await fetch(`${url}/v1/bootstrap?tab=other`)).json()
    const peer = { tab: 'other', nat: 'cone', ticket: attempts.ticket }
    const answer = await request(`${url}/v1/attempts`, await newOwner(), 'POST', {
      nat: 'cone',
      peer,
      opened: false,
    })

    expect(answer.status).toBe(204)
  },
} satisfies Record<string, (url: string) => Promise<void>>
