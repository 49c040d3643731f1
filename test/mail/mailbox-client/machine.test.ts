// Tests how the client opens, maintains and closes its mailbox socket, and which frames it accepts
// from the mailbox.

import { describe, expect, it } from 'vitest'
import {
  PONG_TIMEOUT_MS,
  RECONNECT_BASE_MS,
} from '../../../protocol/core/reconnecting-socket/limits.ts'
import {
  JOIN_TIMEOUT_MS,
  PONG_SHORT_TIMEOUT_MS,
} from '../../../protocol/core/reconnecting-socket/reconnecting-socket.ts'
import {
  CLOSE_CODE_BASE,
  REFUSAL,
  type RefusalCode,
} from '../../../protocol/core/wire/frame-registry.ts'
import { encode } from '../../../protocol/core/wire/frames.ts'
import { encodeMail, type MailFrame } from '../../../protocol/mail/frames.ts'
import { DEFAULT_WINDOW, MAILBOX_FRAME_BYTES_MAX } from '../../../protocol/mail/mailbox/limits.ts'
import { KEEP_ALIVE_MS } from '../../../protocol/rooms/server/limits.ts'
import { envelopeFrame, MailboxScenario, READY } from './fake-mailbox.ts'

const ownerSocket = () => new MailboxScenario().starts().isReady()
const codeOf = (refusal: RefusalCode) => CLOSE_CODE_BASE + REFUSAL[refusal]
const HOUR_MS = 3_600_000

describe('a mailbox socket that is opening', () => {
  it('announces its receive window, and counts as open once the mailbox sends `ready`', () => {
    const scene = new MailboxScenario().starts()
    expect(scene.hello).toEqual({
      kind: 'hello',
      version: 1,
      ...DEFAULT_WINDOW,
      cursor: new Uint8Array(),
    })

    expect([scene.machine.state, scene.events]).toEqual(['connecting', []])
    scene.isReady()
    expect([scene.machine.state, scene.events]).toEqual(['joined', ['ready 3 50']])
  })

  it('announces a custom receive window if one is configured', () => {
    expect(
      new MailboxScenario({ window: { envelopes: 1, bytes: 5_000 } }).starts().hello,
    ).toMatchObject({
      envelopes: 1,
      bytes: 5_000,
    })
  })

  it('keeps reconnecting if the mailbox does not send `ready` in time', () => {
    const scene = new MailboxScenario().starts().after(JOIN_TIMEOUT_MS - 1)
    expect(scene.closed).toEqual([])
    scene.after(1 + RECONNECT_BASE_MS)
    expect([scene.closed, scene.opened]).toEqual([[1], [1, 2]])
    scene.after(HOUR_MS)
    expect([scene.machine.state === 'ended', scene.opened.length > 100]).toEqual([false, true])
  })

  it('opens only once if it is started twice', () => {
    expect(ownerSocket().starts().opened).toEqual([1])
  })
})

describe('a mailbox socket that the edge refuses', () => {
  it.each([
    'superseded',
    'version-mismatch',
    'bad-request',
    'too-large',
    'pass-foreign',
    'pass-malformed',
  ] as const)('does not reconnect after the refusal %s', (refusal) => {
    for (const scene of [new MailboxScenario().starts(), ownerSocket()]) {
      scene.closes(codeOf(refusal))
      expect([scene.events.at(-1), scene.machine.state]).toEqual([`ended ${refusal}`, 'ended'])
      expect(scene.machine.wakeAtMs).toBeUndefined()
      scene
        .dispatch({ kind: 'networkChanged' })
        .dispatch({ kind: 'mayBeDead' })
        .starts()
        .takes(1)
        .after(HOUR_MS)

      expect([scene.opened, scene.acked]).toEqual([[1], []])
    }
  })

  it.each(['flooding', 'vanished', 'edge-busy', 'internal', 'misconfigured'] as const)(
    'reconnects after the refusal %s',
    (refusal) => {
      const scene = ownerSocket().closes(codeOf(refusal)).after(RECONNECT_BASE_MS)
      expect([scene.events, scene.opened]).toEqual([
        ['ready 3 50', 'interrupted'],
        [1, 2],
      ])
    },
  )

  it('reconnects with exponential backoff and jitter', () => {
    const scene = new MailboxScenario({ random: () => 0.999_999 }).starts()
    for (let i = 0; i < 5; i++) {
      scene.isReady().closes(codeOf('internal'))
      while (scene.machine.state === 'waiting') {
        scene.after(10)
      }
    }

    const gapsMs = scene.openedAtMs
      .slice(1)
      .map((atMs, i) => Math.round(atMs - (scene.openedAtMs[i] as number)))
    expect(gapsMs).toEqual([250, 500, 1_000, 2_000, 4_000])
    scene.isReady().after(6_000).closes()
    const sinceMs = scene.nowMs

    while (scene.machine.state === 'waiting') {
      scene.after(10)
    }

    expect(Math.round(scene.nowMs - sinceMs)).toBe(250)
  })

  it('ignores events from a previous socket', () => {
    const scene = ownerSocket().closes().after(1_000).isReady()
    const late = encodeMail(envelopeFrame(1))
    scene.dispatch({ kind: 'socketMessage', socket: 1, bytes: late })
    scene.dispatch({ kind: 'socketClosed', socket: 1, code: codeOf('superseded') })
    expect([scene.handed, scene.machine.state, scene.events.length]).toEqual([[], 'joined', 3])
  })
})

describe('an open mailbox socket', () => {
  it('is pinged, and replaced if it does not answer', () => {
    const scene = ownerSocket().after(10 * KEEP_ALIVE_MS)
    expect([scene.texts.length, scene.opened]).toEqual([10, [1]])
    scene.after(KEEP_ALIVE_MS / 2 + PONG_TIMEOUT_MS + RECONNECT_BASE_MS + 1_000, 'dead')
    expect([scene.closed, scene.opened.slice(0, 2)]).toEqual([[1], [1, 2]])
  })

  it('treats any message as a reply to its ping', () => {
    const scene = ownerSocket().dispatch({ kind: 'mayBeDead' })
    expect(scene.texts).toEqual(['ping'])
    scene.says(envelopeFrame(1)).after(PONG_SHORT_TIMEOUT_MS)
    expect(scene.closed).toEqual([])
  })

  it.each(['networkChanged', 'mayBeDead'] as const)(
    'pings immediately, with a short timeout, after a %s event',
    (kind) => {
      const scene = ownerSocket()
        .dispatch({ kind })
        .after(PONG_SHORT_TIMEOUT_MS - 1, 'dead')
      expect([scene.texts, scene.closed]).toEqual([['ping'], []])
      scene.after(1, 'dead')
      expect([scene.closed, scene.events.at(-1)]).toEqual([[1], 'interrupted'])
    },
  )

  it('reconnects at once when the network changes', () => {
    const scene = ownerSocket().closes()
    expect(scene.opened).toEqual([1])
    scene.dispatch({ kind: 'networkChanged' })
    expect(scene.opened).toEqual([1, 2])
  })

  it('can be closed in any state, and leaves no timer', () => {
    const waiting = ownerSocket().closes()
    const admitting = new MailboxScenario()
    admitting.passes = 'awaited'

    for (const scene of [
      new MailboxScenario(),
      new MailboxScenario().starts(),
      ownerSocket(),
      waiting,
      admitting.starts(),
    ]) {
      const sockets =
        scene.machine.state === 'connecting' || scene.machine.state === 'joined' ? [1] : []
      scene.dispatch({ kind: 'close' })
      expect([scene.closed, scene.events.at(-1), scene.machine.wakeAtMs]).toEqual([
        sockets,
        'ended closed',
        undefined,
      ])

      scene
        .dispatch({ kind: 'close' })
        .dispatch({ kind: 'pass', pass: 'late', renewAtMs: 0 })
        .after(HOUR_MS)
      expect(scene.events.filter((each) => each === 'ended closed').length).toBe(1)
    }
  })
})

describe('a mailbox client that receives messages', () => {
  it('reports how many prekeys the mailbox has left', () => {
    expect(ownerSocket().says({ kind: 'prekeysLeft', left: 7 }).events.at(-1)).toBe('prekeysLeft 7')
  })

  const never: readonly MailFrame[] = [
    READY,
    { kind: 'hello', version: 1, envelopes: 1, bytes: 1, cursor: new Uint8Array() },
    { kind: 'ack', ids: [] },
  ]

  it.each(never)('drops and counts an unexpected frame: $kind', (frame) => {
    const scene = ownerSocket().says(frame)
    expect([scene.events, scene.machine.state]).toEqual([
      ['ready 3 50', 'drop unexpected'],
      'joined',
    ])
  })

  it.each([envelopeFrame(1), { kind: 'prekeysLeft', left: 1 } as const])(
    'drops and counts a frame that arrives before `ready`: $kind',
    (frame) => {
      const scene = new MailboxScenario().starts().says(frame)
      expect([scene.events, scene.handed, scene.machine.state]).toEqual([
        ['drop unexpected'],
        [],
        'connecting',
      ])
    },
  )

  it('drops and counts frames that are meant for rooms, and does not close the socket on a refusal frame', () => {
    const scene = ownerSocket()
    scene.sends(encode({ kind: 'appended', number: 1 }))
    scene.sends(encode({ kind: 'refusal', code: 'malformed', refusedType: 0x66, retryAfterMs: 0 }))
    expect([scene.events, scene.machine.state]).toEqual([
      ['ready 3 50', 'drop unexpected'],
      'joined',
    ])
  })

  it.each([
    ['nothing', new Uint8Array()],
    ['an empty batch', Uint8Array.of(1)],
    ['no frame', Uint8Array.of(0xee, 1, 2)],
    ['a truncated envelope', encodeMail(envelopeFrame(1)).subarray(0, 12)],
    ['ready, cut short', encodeMail(READY).subarray(0, 5)],
  ])('counts a malformed message (%s)', (_, bytes) => {
    expect(ownerSocket().sends(bytes).events.at(-1)).toBe('drop malformed')
    expect(new MailboxScenario().starts().sends(bytes).machine.state).toBe('connecting')
  })

  it('drops and counts a message above the size limit', () => {
    const room =
      MAILBOX_FRAME_BYTES_MAX - encodeMail(envelopeFrame(1, { envelope: new Uint8Array() })).length
    const scene = ownerSocket().says(envelopeFrame(1, { envelope: new Uint8Array(room + 1) }))
    expect([scene.events.at(-1), scene.handed]).toEqual(['drop too-large', []])
    expect(scene.says(envelopeFrame(1, { envelope: new Uint8Array(room) })).handed).toEqual([[1]])
  })

  it('accepts `ready` and envelopes in one message', () => {
    const scene = new MailboxScenario()
      .starts()
      .saysTogether(READY, envelopeFrame(1), envelopeFrame(2))
    expect([scene.events, scene.handed]).toEqual([['ready 3 50'], [[1, 2]]])
  })
})
