// Tests the DTLS role in a renegotiation offer.

import { expect, it } from 'vitest'
import { withCurrentRole } from '../../../client/core/webrtc/ice-restarts.ts'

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
