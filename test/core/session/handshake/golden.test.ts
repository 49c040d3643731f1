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
import { type Cast, cast, DTLS, dial, listen, type Met, meet, NOW, RELAY } from './peer-pair.ts'

const suite = fixedSuite('golden handshake')
let peers: Cast
let met: Met
beforeAll(async () => {
  peers = await cast(suite)
  met = await meet(await dial(suite, peers.alice, peers.bob), await listen(suite, peers.bob))
})

const secrets = ({ send, receive, root, paths, link }: Session) =>
  [send, receive, root, paths, link].map(hex)

describe('golden bytes', () => {
  it('match for peer ids', () => {
    expect([peers.alice.id, peers.bob.id].map(hex)).toMatchInlineSnapshot(`
      [
        "48dbea384a3d2999c105a51443f5ea627c1d148ddaa8e7125ab8915bef498f4a",
        "668847a794c8144b69e09095c7de6f47c20b8dc8cfb7ceaef4caa6784d756a97",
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
        "6435 d5c9994b0d443334ea04cbb561b9d38ed02cfda7c2b0c9f05266a4ecee2b31da 57504831020031aefda44d4d109209b6..fda0381168358c82",
        "5283 9db70b70e1245c988e0a1a1574b045dd74553da1f75e225393b4e746446851ce 5750483103005bb461325757b3121548..e23ec2ef0067e48a",
      ]
    `)
  })

  it('match for the secrets of a session', () => {
    expect(secrets(met.alices)).toMatchInlineSnapshot(`
      [
        "5d2e007b5ce0ee3aee4f0b97317903e6df68848b8c8697b50cd5ce8e29511fa0",
        "69c926e7df93cc31f95a5abb1ba125c09f7bef8a11c9f395fe8f2acd8da1a634",
        "cbb3911e7bc5ca8883f0d462a7c33d2146a710d7091175618a18ca1b0d865597",
        "5c7280905d66f8c28b864dd1a00720260713f9d74c0c9dd92921744c4fb77973",
        "002d693c7e0dca9cd407fd9cc42ef2b8",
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
      if (answer.kind !== 'accepted') throw new Error('the join was not accepted')
      messages.push(join?.message as Uint8Array, answer.accept)
    }
    expect(messages.map(hex)).toMatchInlineSnapshot(`
      [
        "5750483104000002002d693c7e0dca9cd407fd9cc42ef2b87122c1b89e8c0e8986e147d2d098473b9f8a4851fdb5a29a71734bce9a268c286e36060fa2aacab8220bcbe49fddc08e8bbed5f2ede2463defc53b4f3816b589",
        "5750483105000002002d693c7e0dca9cd407fd9cc42ef2b8d52f93257dce1238d90f3a5535d68ddd348339fcb6b34060014020fc45e067db2946e2dd3401d3171d534e48526a92c548a81710b2f0138f0d8d288eb9374320",
        "5750483104000001002d693c7e0dca9cd407fd9cc42ef2b874460f09d913457f9edf49b9a180e894ae5e8a7f7180b3ea16e0b9bcdf0f409e323a85f8a4240b5f80365f8c13747aba2483eeb7982d45eea1b1ada84e88fe5d",
        "5750483105000001002d693c7e0dca9cd407fd9cc42ef2b8e94c0779498973172d1f24dd620e42177cc3efc8d3ef9e84b387ffc6281768a2a8641321b0cef054333902edef46a2566a8982be14b34dab2f2df0608b04da4e",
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
      { path: 0, lane: 0, ordered: true },
      { path: 3, lane: 2, ordered: false },
    ]
    const records: Uint8Array[] = []
    for (const [channel, atMs] of [
      [control, 0],
      [control, 1],
      [gossip, 2],
      [control, 60_000],
    ] as const)
      records.push(await alices.seal(channel, 'data', utf8('frame'), NOW + atMs))
    records.push(await bobs.seal(control, 'data', utf8('frame'), NOW))
    const offer = await rekeying.offer()
    const answer = await theirs.receive('rekeyOffer', offer as Uint8Array, NOW)
    if (answer.kind !== 'send') throw new Error('the offer was not answered')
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
        "0100000000000000c5b585e7683605156241414cfdc621c5ad9e5140a7",
        "0100000000000001f277b27d2b4679e639f6f257bda05a3425f4a4988a",
        "01000000000000009bd54c8de73e6296b9fbe091491522045c411b7e31",
        "010100000000000249c111ebc695f2d7330c09ec3d936555108954ae9b",
        "0100000000000000d7062960a4f84c799f990b75732767ccf98649d5b1",
        "0410000000000003f7c3836f8c7a6ec9c1d3e1ba45a89eb4",
      ]
    `)
  })
})
