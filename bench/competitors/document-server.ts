// Runs y-websocket's own server or Hocuspocus in a process of its own. Both keep documents only in
// memory. The process sends its port to its parent, and exits when the parent does.

import { freePort } from '../../test/support/servers/local-edge.ts'

const port = await freePort()
if (process.argv[2] === 'hocuspocus') {
  const { Server } = await import('@hocuspocus/server')
  await new Server({ address: '127.0.0.1', port, quiet: true, stopOnSignals: false }).listen()
} else {
  Object.assign(process.env, { HOST: '127.0.0.1', PORT: `${port}` })
  await import(
    new URL('src/server.js', import.meta.resolve('@y/websocket-server/package.json')).href
  )
}
process.send?.(port)
process.once('disconnect', () => process.exit())
