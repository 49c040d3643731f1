// Checks the golden bytes of room keys, their grants and a room's frames, and rebuilds each with
// Node's own cryptography. Changing them changes the protocol, and its model in proofs/.

import { describe, expect, it } from 'vitest'
import * as t from '../../../protocol/core/base/formats/basic-codecs.ts'
import type { AeadKey } from '../../../protocol/core/crypto/suite.ts'
import { type Header, ROOM_MESSAGE, sealFrame } from '../../../protocol/rooms/delivery/frames.ts'
import { type KeyMessage, RoomKeys } from '../../../protocol/rooms/delivery/keys.ts'
import { fixedRandom, fixedSuite, hex } from '../../core/crypto/golden.ts'
import { goldenEndpoint } from '../../core/crypto/golden-endpoint.ts'
import { hmac, isCompactSignature, join, sealGcm, uint } from '../../core/crypto/node-crypto.ts'

const MADE_AT_MS = 1_000
const STAY = 3
const NONCE = new Uint8Array(12).fill(7)

/** A key's secret is the first thing that its maker draws. */
const SECRET = fixedRandom('room keys')(32)
const PRESENCE_PART = hmac(SECRET, 'waypost/1 room presence part')

const deriveId = (readers: string) =>
  hmac(PRESENCE_PART, 'waypost/1 room key id', uint(8, MADE_AT_MS), readers).subarray(0, 16)

/** Ada, the oldest member, makes her first key. */
async function makeKey(others: readonly string[]) {
  const sent: KeyMessage[] = []
  const keys = new RoomKeys({
    suite: fixedSuite('room keys'),
    random: () => 0,
    connectionId: 'ada',
    sinceMs: () => 1,
    nowMs: () => 0,
    isReachable: () => true,
    send: async (_, message) => sent.push(message) > 0,
    onWaiting() {},
  })

  for (const connectionId of others) {
    keys.add({ connectionId, sinceMs: MADE_AT_MS })
  }

  return { key: await keys.forSending('messages'), sent }
}

const makeOwnKey = () => makeKey(['bob'])
const makeSharedKey = () => makeKey([...'0123456789'])

async function encodeGrant(): Promise<Uint8Array> {
  const { sent } = await makeOwnKey()
  return t.encode(ROOM_MESSAGE, { room: 'lobby', stay: STAY, body: sent[0] as KeyMessage })
}

const PLACE = {
  mark: { number: 5, seenAtMs: 2_000 },
  previousSeenAtMs: 1_500,
  priority: 'normal',
  after: 4,
} as const

const PLACE_BYTES = join(uint(4, 5), uint(6, 2_000), uint(6, 1_500), uint(1, 2), uint(4, 4))
const KEY_ID = deriveId('["ada","bob"]')
const ENCRYPTED = { keyId: KEY_ID, nonce: NONCE }

/** Each kind of frame, the bytes of its header, and the secret of its cipher if it has one. */
const FRAMES: readonly { header: Header; start: Uint8Array; secret?: Uint8Array }[] = [
  {
    header: { kind: 'broadcast', ...PLACE, ...ENCRYPTED },
    start: join(uint(1, 0), PLACE_BYTES, KEY_ID, NONCE),
    secret: SECRET,
  },
  { header: { kind: 'cancelled', ...PLACE }, start: join(uint(1, 1), PLACE_BYTES) },
  { header: { kind: 'notice', ...PLACE }, start: join(uint(1, 2), PLACE_BYTES) },
  {
    header: { kind: 'unreliable', version: 9, ...ENCRYPTED },
    start: join(uint(1, 3), uint(6, 9), KEY_ID, NONCE),
    secret: SECRET,
  },
  {
    header: { kind: 'presence', version: 9, ...ENCRYPTED },
    start: join(uint(1, 4), uint(6, 9), KEY_ID, NONCE),
    secret: PRESENCE_PART,
  },
]

const ada = await goldenEndpoint('ada', 'persistent')

async function seal(header: Header): Promise<Uint8Array> {
  const { key } = await makeOwnKey()
  const cipher = (header.kind === 'presence' ? key.presence : key.messages) as AeadKey
  const origin = { room: 'lobby', session: ada.session, stay: STAY }

  return sealFrame(ada.connectionKey, origin, header, { cipher, plaintext: join('hello') })
}

describe('Node agrees', () => {
  it('on the ids of an own and a shared key', async () => {
    expect(hex((await makeOwnKey()).key.idBytes)).toBe(hex(KEY_ID))
    expect(hex((await makeSharedKey()).key.idBytes)).toBe(hex(deriveId('[]')))
  })

  it.each(FRAMES)('on the frame of the kind $header.kind', async ({ header, start, secret }) => {
    const frame = await seal(header)
    const signature = frame.subarray(-64)

    const context = join(uint(2, 5), 'lobby', ada.session, uint(4, STAY), start)
    const cipherKey = secret && hmac(secret, 'waypost/1 room cipher')
    const ciphertext = cipherKey ? sealGcm(cipherKey, NONCE, context, 'hello') : join()
    const signed = join(context, ciphertext)

    expect(hex(frame)).toBe(hex(join(start, ciphertext, signature)))
    expect(isCompactSignature(ada.compactKey, 'waypost/1 room frame', signed, signature)).toBe(true)
  })
})

it('has the golden keys and frames', async () => {
  const frames = FRAMES.map(async ({ header }) => [header.kind, hex(await seal(header))])

  expect({
    ownKeyId: (await makeOwnKey()).key.id,
    sharedKeyId: (await makeSharedKey()).key.id,
    grant: hex(await encodeGrant()),
    ...Object.fromEntries(await Promise.all(frames)),
  }).toMatchInlineSnapshot(`
    {
      "broadcast": "00000000050000000007d00000000005dc0200000004fe4a8dc74fb1cbebcdfbc9b1e28726c8070707070707070707070707abb8e9365a84a1ec3880cf58780ebb5d67ec1d6aa20428a02618b2bd38d42bd313bee089c53f59d5bda7c5500769fdc507fa061f1470ec0051376c71a6c2bcc425714dfe54449b51a5e768dab86531b9e6b845df07",
      "cancelled": "01000000050000000007d00000000005dc0200000004a1a1850bb85da7477aa879388281cf97fda86cff48c98860789cd0902fb1af378452a70a7cf66076226c6fec57805df233af4929cb4705c45aa20c70cf4d580f",
      "grant": "00056c6f6262790000000304000001afa20a8d63952d80380f801326455704d78239f0ad1a6ff35e3b344da95d9c300000000003e800000000020361646103626f62",
      "notice": "02000000050000000007d00000000005dc020000000441a818daf1ba77933dbb2350b6dc21e770554227021b200298787bd7181ad50663b9e18e715d877204b1d45100cf92dfec680983a8166119c4a0006b9df7b908",
      "ownKeyId": "_kqNx0-xy-vN-8mx4ocmyA",
      "presence": "04000000000009fe4a8dc74fb1cbebcdfbc9b1e28726c8070707070707070707070707f60cc209a05b288ea1c0ca7afd15399d70715e26658f2bea9416394d99d40ef423a1749fa3ea9fec13eccb2311e040757224bd75c58c36fe0dc85916b07313279cf7ccc679ac44fd2b6f629a0518def21f8d763c08",
      "sharedKeyId": "-qfEK6guqZMQsWBvZHsuxQ",
      "unreliable": "03000000000009fe4a8dc74fb1cbebcdfbc9b1e28726c8070707070707070707070707abb8e9365a98e07b09eca512851a5d5f80c6c5b55738824f7f5b6b16d50cb5af73d01aae3b8ee14a1038497e9e3e14fb7e003cd398d6fcf5b30b9e20ca81e58728a0971ed9c78fed2ffbd5da43cc52669f2ffdc10c",
    }
  `)
})
