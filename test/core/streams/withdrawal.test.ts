// Tests the timers and the memory that the client spends on withdrawing streams from a peer.

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import type { Endpoint } from '../../../client/core/base/endpoint.ts'
import { ClientStreams, type StreamsClient } from '../../../client/core/channels/client-streams.ts'
import type { PeerLink } from '../../../client/core/link/peer-link.ts'
import type { PeerStream } from '../../../client/core/streams/stream.ts'
import { Writer } from '../../../protocol/core/base/formats/bytes.ts'
import { DEPARTED_GRACE_MS } from '../../../protocol/core/link/limits.ts'
import { writeStreamFrame, writeStreamsHeader } from '../../../protocol/core/streams/frames.ts'
import { ANY_INSTANCE } from '../../../protocol/core/streams/peer-instance.ts'

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

const EVE = { id: 'eve', connectionId: 'eve', access: { user: 'eve', denied: 0 } } as Endpoint

/** Returns the streams of a client whose only link goes to Eve, who acknowledges nothing. */
function startStreams(onStream: (stream: PeerStream) => void = () => {}) {
  const link = {
    ...EVE,
    rights: { hasLostAccess: false },
    connect: () => {},
    send: () => new Promise(() => {}),
  } as unknown as PeerLink

  const streams = new ClientStreams({
    parts: { identity: { connectionId: 'ada' }, failures: { reporter: () => () => {} } },
    links: { findByEndpoint: () => link, settings: {} },
    findRoom: () => undefined,
    streamHandlers: new Map([['test', onStream]]),
    dropped: () => {},
  } as unknown as StreamsClient)

  return { streams, link }
}

/** The message with which Eve opens a stream. Her stream numbers are odd. */
function opening(stream: number): Uint8Array {
  const writer = new Writer()
  writeStreamsHeader(1, ANY_INSTANCE, writer)
  writeStreamFrame({ kind: 'open', stream, label: 'test' }, writer)
  return writer.done()
}

it('gives a member that returns and departs again a whole grace period', () => {
  const { streams, link } = startStreams()
  streams.open('test', link).bindToRoom('vault', { isFile: false })

  streams.onDeparted(EVE, 'vault')
  vi.advanceTimersByTime(DEPARTED_GRACE_MS - 1)
  streams.onDeparted(EVE, 'vault')

  vi.advanceTimersByTime(DEPARTED_GRACE_MS - 1)
  expect(streams.count(link)).toBe(1)

  vi.advanceTimersByTime(1)
  expect(streams.count(link)).toBe(0)
})

it('leaves no timer behind if a message arrives while the client is closing', async () => {
  const { streams, link } = startStreams()

  await streams.close()
  streams.receive(link, opening(1))
  streams.onDeparted(EVE, 'vault')
  streams.linkEnded(link)

  expect(vi.getTimerCount()).toBe(0)
})

it('does not keep the ended streams of a peer that acknowledges nothing', () => {
  const ended: PeerStream[] = []
  const { streams, link } = startStreams((stream) => {
    stream.bindToRoom('vault', { isFile: false })
    stream.refuse('unwanted')
    ended.push(stream)
  })

  for (let id = 1; id < 200; id += 2) {
    streams.receive(link, opening(id))
  }

  // A withdrawal fails every stream of the room that is still in memory.
  const failures = ended.map((stream) => vi.spyOn(stream, 'fail'))
  streams.withdraw(link, ['vault'])

  expect(failures.length).toBe(100)
  expect(failures.filter(({ mock }) => mock.calls.length > 0).length).toBe(0)
})
