// A WebTorrent application for test pages. It seeds each text as a file of 200 kB, using the
// browser build from the npm package.

import WebTorrent from 'webtorrent/dist/webtorrent.min.js'

export const received = new Set()
const added = new Set()
let client
let announce

export function start(host) {
  client = new WebTorrent({ tracker: { rtcConfig: { iceServers: [] } } })
  announce = [`ws://${host}/compat/tracker`]
}

export function say(text) {
  const file = new File([text.padEnd(200_000)], 'text')
  return new Promise((resolve) =>
    client.seed(file, { announce }, (torrent) => resolve(torrent.infoHash)),
  )
}

export function listen(infoHashes) {
  for (const infoHash of infoHashes.filter((each) => !added.has(each))) {
    added.add(infoHash)
    const torrent = client.add(infoHash, { announce })
    torrent.on('done', async () =>
      received.add((await (await torrent.files[0].blob()).text()).trimEnd()),
    )
  }
}
