// Tests how a client responds to the network profile and the WebRTC offer of a peer that cannot use
// UDP.

import { expect, it } from 'vitest'
import { Failures } from '../../../client/core/base/failures.ts'
import type { Edges } from '../../../client/core/edge/edges.ts'
import {
  type ConnectableLink,
  DirectConnections,
} from '../../../client/core/webrtc/direct-connections.ts'
import { DEFAULT_PATH_INFO } from '../../../protocol/core/edge/bootstrap.ts'
import { decodeProfile, encodeProfile } from '../../../protocol/core/webrtc/paths/profile.ts'
import { encode, tryDecode } from '../../../protocol/core/wire/frames.ts'

function answersOf(directDisabledReason: 'relay-only' | undefined): unknown[] {
  const info = { iceServers: [], paths: { ...DEFAULT_PATH_INFO, site: 'ours' } }
  const failures = new Failures()
  const client = { failures, closed: AbortSignal.abort() }
  const edges = { client, current: { info, fetchInfo: async () => info } } as unknown as Edges
  const direct = new DirectConnections(
    { edges, failures, iceServers: undefined, directDisabledReason },
    { all: new Map(), blocked: new Set(), isHeld: () => false, hasStreams: () => false },
    { features: undefined },
  )

  const answers: unknown[] = []
  const sendSignal = (payload: Uint8Array) =>
    void answers.push(tryDecode(payload) ?? decodeProfile(payload))
  const negotiation = direct.negotiate({ isVisible: true, sendSignal } as ConnectableLink, true)
  negotiation.receiveSignal(encodeProfile({ nat: 'udp-blocked', site: 'theirs' }))
  negotiation.receiveSignal(
    encode({ kind: 'offer', connection: 1, round: 1, sdp: 'm=application' }),
  )
  negotiation.close()

  return answers
}

it('a client refuses an offer that cannot succeed, without creating a connection', () => {
  expect(answersOf(undefined)).toEqual([{ site: 'ours', skip: 'udp-blocked' }])
})

it('a client with relayOnly declines the offer, and reveals nothing about its network', () => {
  expect(answersOf('relay-only')).toEqual([
    { kind: 'decline', connection: 1, reason: 'relay-only' },
  ])
})
