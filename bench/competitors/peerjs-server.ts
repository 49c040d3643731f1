// Runs PeerServer in its own process, as in a deployment, so that its work does not slow down the
// benchmark's process. It sends its port to the parent process, and exits when the parent does.

import { PeerServer } from 'peer'

// `alive_timeout` is long because the benchmark's clients send no heartbeats.
PeerServer(
  { alive_timeout: 3_600_000, host: '127.0.0.1', port: Number(process.env.PORT ?? 0), path: '/' },
  (server) => {
    const address = server.address()
    process.send?.(typeof address === 'object' ? address?.port : undefined)
  },
)
process.once('disconnect', () => process.exit())
