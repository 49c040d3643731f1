// Entry point of a client process. Its arguments are the path of the history file and the ports of
// its proxies. Uncaught errors and warnings are reported as violations, because a library must
// never cause them.

import { syncBuiltinESMExports } from 'node:module'
import net from 'node:net'
import { connectInNode } from '../../support/clients/node-client.ts'
import { connectByRelay } from '../../support/clients/relay-client.ts'
import { record } from '../history/history.ts'
import { directLinks } from './direct-links.ts'
import { Host } from './host.ts'

const [history = '', label, ...proxyPorts] = process.argv.slice(2)

const report = (error: unknown) =>
  record(history, {
    type: 'violation',
    rule: 'uncaught-error',
    text: `${label}: ${(error as Error)?.stack ?? error}`,
  })
process.on('uncaughtException', report)
process.on('warning', (warning) => warning.name === 'ExperimentalWarning' || report(warning))
console.error = report

/** Holds back everything that the socket sends and receives while the gate is not open. */
function gate(socket: net.Socket): net.Socket {
  const [emit, write, destroy] = [
    socket.emit.bind(socket),
    socket.write.bind(socket),
    socket.destroy.bind(socket),
  ]

  socket.write = (bytes: Uint8Array) => {
    directLinks.pass(() => socket.destroyed || write(bytes))
    return !socket.writableNeedDrain
  }
  socket.emit = (event: string, ...args: unknown[]) => {
    if (event !== 'data' && event !== 'close') {
      return emit(event, ...args)
    }

    directLinks.pass(() => emit(event, ...args))
    return true
  }

  directLinks.onCut(() => {
    socket.emit = emit
    destroy()
  })

  return socket
}

// All sockets except those to the proxies are direct links.
const { connect, createServer } = net
Object.assign(net, {
  connect: (options: net.TcpNetConnectOpts) =>
    proxyPorts.includes(String(options.port)) ? connect(options) : gate(connect(options)),
  createServer: (accept: (socket: net.Socket) => void) =>
    createServer((socket) => accept(gate(socket))),
})
syncBuiltinESMExports()

const host = new Host(
  ({ edges, transport, identity }, login) => {
    const options = { ...login, ...(identity && { directory: identity.directory }) }
    if (transport === 'relay') {
      return connectByRelay(edges, options)
    }

    return connectInNode(edges, {
      ...options,
      tcp: transport === 'tcp',
      webrtc: transport === 'webrtc',
    })
  },
  (event) => record(history, event),
)

process.on('message', async ([id, method, args]: [number, keyof Host | 'release', unknown[]]) => {
  // From now on, only a leak in Waypost can keep the process alive.
  if (method === 'release') {
    return process.channel?.unref()
  }

  try {
    process.send?.({ id, result: await Reflect.apply(host[method], host, args) })
  } catch (error) {
    process.send?.({ id, error: String((error as Error)?.stack ?? error) })
  }
})
process.on('disconnect', () => process.exit(1))
