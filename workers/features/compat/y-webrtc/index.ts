// The signaling route for unmodified y-webrtc clients. See docs/compat/y-webrtc.md.

import type { EdgeFeature } from '../../../core/feature.ts'
import { route } from '../../../core/route.ts'
import {
  COMPAT_CLASSES,
  COMPAT_QUERY,
  forwardCompatSocket,
  SOCKET_ROUTE_DEFAULTS,
} from '../../../core/sockets.ts'

export const yWebrtc: EdgeFeature = {
  name: 'y-webrtc',
  objects: COMPAT_CLASSES,
  routes: {
    'GET /compat/y-webrtc': route({
      summary: 'Open the signaling socket of a y-webrtc client',
      access: { roomToAuthorize: () => 'compat/y-webrtc' },
      query: COMPAT_QUERY,
      ...SOCKET_ROUTE_DEFAULTS,
      // We refuse with an HTTP error instead of closing the socket, because the client reconnects
      // without any backoff if its socket was open even briefly.
      refusalStyle: 'status',
      handler: (c) => forwardCompatSocket(c, 'y-webrtc', 'hub'),
    }),
  },
}
