// Preloaded with `--import`, this stands in for workers.dev: connections to it go to the local port
// in WORKERS_DEV_PORT, without TLS. Until something listens there, they fail as they do at a new
// address that has no certificate yet. It is plain JavaScript, because the host's npm loads it too.

import { connect } from 'node:net'
import tls from 'node:tls'

const connectWithTls = tls.connect

/** @param {[tls.ConnectionOptions]} args */
function connectToStandIn(...args) {
  if (!args[0].host?.endsWith('.workers.dev')) {
    return connectWithTls(...args)
  }

  const socket = connect(Number(process.env.WORKERS_DEV_PORT), '127.0.0.1')
  socket.once('connect', () => socket.emit('secureConnect'))
  socket.once('error', (error) => {
    Object.assign(error, { code: 'ERR_SSL_SSL/TLS_ALERT_HANDSHAKE_FAILURE' })
  })

  return socket
}

Object.assign(tls, { connect: connectToStandIn })
