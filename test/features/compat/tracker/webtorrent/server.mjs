// WebTorrent's own tracker, for the benchmark. It exits when its parent process does.

import Server from 'bittorrent-tracker/server'

new Server({ udp: false, http: false, ws: true, stats: false }).listen(
  Number(process.env.PORT),
  '127.0.0.1',
)
process.once('disconnect', () => process.exit())
