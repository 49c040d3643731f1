// Checks whether a local port is free, for the scripts that start an edge.

import { createServer } from 'node:net'

function isFreeOn(port: number, host: string): Promise<boolean> {
  return new Promise((resolve) => {
    const probe = createServer()
    probe.once('error', (error: NodeJS.ErrnoException) => {
      // On a machine without IPv6, nothing can be listening on ::1.
      resolve(error.code === 'EADDRNOTAVAIL' || error.code === 'EAFNOSUPPORT')
    })
    probe.listen({ port, host, exclusive: true }, () => probe.close(() => resolve(true)))
  })
}

// Check both loopback addresses, because a browser may resolve "localhost" to either and must not
// reach another program.
export const isFree = async (port: number) =>
  (await isFreeOn(port, '127.0.0.1')) && (await isFreeOn(port, '::1'))
