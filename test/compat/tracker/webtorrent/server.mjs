// WebTorrent's own tracker, for the benchmark. It ends with its parent process.

import Server from 'bittorrent-tracker/server'

new Server({ udp: false, http: false, ws: true, stats: false }).listen(Number(process.env.PORT), '127.0.0.1')
process.once('disconnect', () => process.exit())
