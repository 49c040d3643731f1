// Tests the workarounds for ICE restarts. `npm run test:long -- media --restarts` tests them
// between Firefox and Chromium.

import { expect, it, onTestFinished, vi } from 'vitest'
import {
  withCurrentRole,
  withLowHostPriority,
} from '../../../client/features/media/ice-restarts.ts'

const sdp = (role: string) => `v=0\r\nm=audio\r\na=setup:${role}\r\nm=video\r\na=setup:${role}\r\n`

it.each([
  [null, null, 'actpass'],
  ['actpass', 'active', 'active'],
  ['actpass', 'passive', 'passive'],
  ['active', 'actpass', 'passive'],
  ['passive', 'actpass', 'active'],
])(
  'when our DTLS role is %s and the peer’s is %s, the peer’s next offer is applied with the role %s',
  (ours, theirs, expected) => {
    const connection = {
      currentLocalDescription: ours === null ? null : { sdp: sdp(ours) },
      currentRemoteDescription: theirs === null ? null : { sdp: sdp(theirs) },
    }
    expect(withCurrentRole(sdp('actpass'), connection)).toBe(sdp(expected))
  },
)

it('ranks the UDP host candidates of Firefox between its server-reflexive and its peer-reflexive ones, and keeps their order', () => {
  const priority = (type: number, rest: number) => type * 2 ** 24 + rest
  const candidates = (host: number) =>
    [
      `a=candidate:0 1 UDP ${priority(host, 8_323_327)} 192.0.2.1 5000 typ host`,
      `a=candidate:1 1 UDP ${priority(host, 8_257_791)} 2001:db8::1 5001 typ host`,
      `a=candidate:2 1 TCP ${priority(125, 8_372_479)} 192.0.2.1 9 typ host tcptype active`,
      `a=candidate:3 1 UDP ${priority(100, 8_331_263)} 198.51.100.1 5000 typ srflx raddr 192.0.2.1 rport 5000`,
    ].join('\r\n')

  expect(withLowHostPriority(candidates(126))).toBe(candidates(126))
  vi.stubGlobal('navigator', {
    userAgent: 'Mozilla/5.0 (X11; Linux x86_64; rv:153.0) Gecko/20100101 Firefox/153.0',
  })
  onTestFinished(() => void vi.unstubAllGlobals())
  expect(withLowHostPriority(candidates(126))).toBe(candidates(109))
})
