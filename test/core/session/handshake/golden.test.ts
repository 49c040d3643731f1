// Checks the golden bytes of the handshake, using fixed randomness. Changing them changes the
// protocol.

import { beforeAll, describe, expect, it } from 'vitest'
import { utf8 } from '../../../../protocol/core/base/bytes.ts'
import { encodeBinding } from '../../../../protocol/core/session/handshake/channel-binding.ts'
import { PathJoiner } from '../../../../protocol/core/session/handshake/path-joiner.ts'
import type { Session } from '../../../../protocol/core/session/handshake/session.ts'
import { KeyUpdater } from '../../../../protocol/core/session/records/key-update.ts'
import { RecordLayer } from '../../../../protocol/core/session/records/record-layer.ts'
import { digest, fixedSuite, hex } from '../../crypto/golden.ts'
import {
  type Cast,
  type CompletedHandshake,
  cast,
  DTLS,
  dial,
  listen,
  meet,
  NOW,
  RELAY,
} from './peer-pair.ts'

const suite = fixedSuite('golden handshake')
let peers: Cast
let met: CompletedHandshake
beforeAll(async () => {
  peers = await cast(suite)
  met = await meet(await dial(suite, peers.alice, peers.bob), await listen(suite, peers.bob))
})

const secrets = ({ send, receive, root, paths, id: link }: Session) =>
  [send, receive, root, paths, link].map(hex)

describe('golden bytes', () => {
  it('match for peer ids', () => {
    expect([peers.alice.id, peers.bob.id].map(hex)).toMatchInlineSnapshot(`
      [
        "85c89281bb1abccc1ac8a2666d4c936a2bbaf2435d068b8fbefe00a36c0dd870",
        "85c9a7eac64ee7027de1f54c762a80556740f1b2c933d33e4de51d7addbc1893",
      ]
    `)
  })

  it('match for channel bindings', async () => {
    expect(
      [await encodeBinding(suite.hash, RELAY), await encodeBinding(suite.hash, DTLS)].map(hex),
    ).toMatchInlineSnapshot(`
      [
        "0120e0a855eccaba9d729b01ad9bae3111d72e347111e66d3d304dcee3de0d65526b",
        "024011111111111111111111111111111111111111111111111111111111111111112222222222222222222222222222222222222222222222222222222222222222",
      ]
    `)
  })

  it('match for the messages of a handshake', () => {
    expect([met.m1, met.m2, met.m3].map(digest)).toMatchInlineSnapshot(`
      [
        "1254 424ab82fc4667bf8132a0d6357bddf49ebfc03712108469ee9de4e7674398d4d 575048310100fc2e4944b16df743fd59..a059be9e33ea321a",
        "6468 aadd460291616879a2b115b2d79fae1b70044bf9778836476ddc00f36ef902ff 57504831020031aefda44d4d109209b6..a8cda70edf2c9fef",
        "5316 66e5995f6d10a92449a6caaeb260d54b2fd83dd5bc50278c32d761776b8d1d1a 5750483103009e13c1fcf60db27080b3..2b0fc743790f4d3d",
      ]
    `)
  })

  it('match for the secrets of a session', () => {
    expect(secrets(met.alices)).toMatchInlineSnapshot(`
      [
        "366aed4a5514d01bf63ede1461fa847044ab4e4dc88f307b09bd62f54bed46bc",
        "63a965415240912d087e7e93c81326c162f72544479b1ba494bacca58e619ff2",
        "b92a3353b4d6a3f6c837fd09c396c39d093d796a9c3a339d8ce384ee37613416",
        "b84a64dde8e24c6a20440cee4406efd05c7ea8e1b16b6d359305df53665f65b0",
        "764cf8e17fa2a420f2620072d8c2c252",
      ]
    `)
  })

  it('match for paths that either peer joins', async () => {
    const [alices, bobs] = [new PathJoiner(suite, met.alices), new PathJoiner(suite, met.bobs)]
    const messages: Uint8Array[] = []

    for (const [joiner, joined] of [
      [alices, bobs],
      [bobs, alices],
    ] as const) {
      const join = await joiner.start(DTLS)
      const answer = await joined.receive(join?.message as Uint8Array, DTLS)
      if (answer.kind !== 'accepted') {
        throw new Error('the join was not accepted')
      }

      messages.push(join?.message as Uint8Array, answer.accept)
    }

    expect(messages.map(hex)).toMatchInlineSnapshot(`
      [
        "5750483104000002764cf8e17fa2a420f2620072d8c2c2527122c1b89e8c0e8986e147d2d098473b9f8a4851fdb5a29a71734bce9a268c2862eecb3d050972a51c965019d785fc57d7de5b52b33784a8095dbee64e36db59",
        "5750483105000002764cf8e17fa2a420f2620072d8c2c252d52f93257dce1238d90f3a5535d68ddd348339fcb6b34060014020fc45e067dbc37e5f17bc485e7d44d2d2956780298273eb26b91ee815c65360cbc0acd92cc1",
        "5750483104000001764cf8e17fa2a420f2620072d8c2c25274460f09d913457f9edf49b9a180e894ae5e8a7f7180b3ea16e0b9bcdf0f409e8882fb77d1edfc6d6704359a3680108e5779109fdec9d0c0e4341a9ecfbc828d",
        "5750483105000001764cf8e17fa2a420f2620072d8c2c252e94c0779498973172d1f24dd620e42177cc3efc8d3ef9e84b387ffc6281768a2ec0989d36dcce24416da91c66cac145b1df588fbbc66412fa31db942ea48980e",
      ]
    `)
  })

  it('match for records before and after a key update', async () => {
    const [alices, bobs] = [new RecordLayer(suite, met.alices), new RecordLayer(suite, met.bobs)]
    const [rekeying, theirs] = [
      new KeyUpdater(suite, alices, met.alices, NOW),
      new KeyUpdater(suite, bobs, met.bobs, NOW),
    ]
    const [control, gossip] = [
      { path: 0, index: 0, ordered: true },
      { path: 3, index: 2, ordered: false },
    ]
    const records: Uint8Array[] = []

    for (const [channel, atMs] of [
      [control, 0],
      [control, 1],
      [gossip, 2],
      [control, 60_000],
    ] as const) {
      records.push(await alices.seal(channel, 'data', utf8('frame'), NOW + atMs))
    }

    records.push(await bobs.seal(control, 'data', utf8('frame'), NOW))
    const offer = await rekeying.offer()
    const answer = await theirs.receive('rekeyOffer', offer as Uint8Array, NOW)
    if (answer.kind !== 'send') {
      throw new Error('the offer was not answered')
    }

    const done = await rekeying.receive('rekeyAnswer', answer.body, NOW)
    records.push(await alices.seal(control, 'rekeyDone', new Uint8Array(), NOW))
    expect(done).toEqual({ kind: 'send', type: 'rekeyDone', body: new Uint8Array() })
    expect([offer as Uint8Array, answer.body].map(digest)).toMatchInlineSnapshot(`
      [
        "1220 114ec1e98d0f0e1ffd31e445dd0118709c4970cffd551a6260d9b5fa140e2b7b 00000001e9369bd6e07e0ca480f0e16a..3566ae3564794f3c",
        "1124 72c54596f3a0da515e2197b63e5db58a03be87d00d6741fc3c6b43c7996d49aa 00000001be43e8e8f3d267038aae66f9..1af535d93ac97f53",
      ]
    `)

    expect(records.map(hex)).toMatchInlineSnapshot(`
      [
        "0100000000000000a070d66caf608c03f647696ef1870f071757706405",
        "010000000000000162a30c21bc535979d30f5f79d4aba068b9289aa459",
        "0100000000000000dac3df5c5a752fbcf625cf3c11a07a67487f253907",
        "01010000000000020faa4e8b1bb7090cd67dc70eeef1aa83c349ad4674",
        "01000000000000002d2f80ed0e9cee53cddac77c131b2f3a8e094d015c",
        "0410000000000003b79c3bbc08fbbf28e1ad6dd0423e7d1e",
      ]
    `)
  })
})
