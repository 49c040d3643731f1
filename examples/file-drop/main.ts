// A file drop. Files go from this tab to everyone who opens its link, and no server stores them.
import { renderSVG } from 'uqr'
import { createClient, type IncomingFile, type Peer, type Transfer } from 'waypost'
import {
  $,
  copyLink,
  el,
  guestName,
  lookOf,
  secretInUrl,
  showPeopleIn,
  showStatus,
} from '../shared/ui.ts'
import { receive } from './disk.ts'
import { formatBytes, measureSpeed } from './speed.ts'

const REFRESH_MS = 500

const secret = secretInUrl()
$<HTMLImageElement>('#qr').src =
  `data:image/svg+xml,${encodeURIComponent(renderSVG(location.href, { border: 3 }))}`
$<HTMLInputElement>('#link').value = location.href
$('#local').hidden = location.hostname !== 'localhost'
$('#invite').onclick = copyLink

// The edge never sees a password. But passwords need HTTPS, which `npm run dev -- --host` lacks,
// so there the secret becomes the room's name.
const waypost = createClient({ edge: '/edge' })
const presence = { name: guestName() }
const room = isSecureContext
  ? waypost.room('drop', { password: secret, presence })
  : waypost.room(`drop-${secret}`, { presence })
room.on('state', showStatus)
showPeopleIn(room)

const files = room.channel('files')

/** Sends a file to everyone who is here, and to everyone who comes later. */
function share(file: File) {
  const card = showFile(file)
  const send = (to: Peer) =>
    showTransfer(card, file, 'to', to, (options) => files.sendFile(file, { to, ...options }))
  room.peers.forEach(send)
  room.on('join', send)
}

files.on('file', (offer, { from }) => {
  const card = showFile(offer)
  void showTransfer(card, offer, 'from', from, async (options) => {
    const file = await receive(offer, options)
    const href = URL.createObjectURL(file)
    $('.row', card).append(
      Object.assign(el('a', 'button primary', 'Save'), { href, download: file.name }),
    )
  })
})

function showFile({ name, size }: File | IncomingFile) {
  const title = el('span', 'grow', el('b', '', name), ' ', el('small', '', formatBytes(size)))
  const card = el('li', 'card stack', el('div', 'row', title))
  $('#files').prepend(card)

  return card
}

/**
 * Runs a transfer, and shows its progress, speed, path and outcome. It pauses during an outage, and
 * fails after a minute without progress.
 */
async function showTransfer(
  card: Element,
  { name, size }: File | IncomingFile,
  direction: 'to' | 'from',
  peer: Peer,
  run: (options: Transfer) => Promise<void>,
) {
  const who = `${direction} ${lookOf(peer.presence.name).name}`
  const label = el('small', '')
  const progress = Object.assign(el('progress', ''), { value: 0, ariaLabel: `${name} ${who}` })
  const details = el('small', 'details')
  const line = card.appendChild(el('div', 'row wrap transfer', label, details, progress))

  // Screen readers announce the start and the end, but not the numbers in between.
  const announce = (text: string) => {
    label.textContent = text
    $('#announcements').append(el('p', '', `${name}: ${text}`))
  }

  // A transfer can begin on the relay, and move to a direct connection once that has opened.
  const showDetails = (text: string) => {
    const via = room.peers.find(({ connectionId }) => connectionId === peer.connectionId)?.via
    details.textContent = via ? `${text} · ${via === 'direct' ? 'direct' : 'relayed'}` : text
  }

  const speed = measureSpeed()
  const refresh = () => {
    const bytesPerSecond = speed.current(progress.value * size)
    const idle = progress.value === 0 ? 'waiting' : 'paused'
    const pace = bytesPerSecond > 0 ? `${formatBytes(bytesPerSecond)}/s` : idle
    showDetails(`${Math.floor(progress.value * 100)}% · ${pace}`)
  }

  // An outage brings no progress to report, so it takes a timer to show it.
  const timer = setInterval(refresh, REFRESH_MS)
  const stopWatchingPath = room.on('update', refresh)
  refresh()
  announce(`${direction === 'to' ? 'Sending' : 'Receiving'} ${who}`)

  try {
    await run({ timeoutMs: 60_000, onProgress: (value) => Object.assign(progress, { value }) })
    announce(`✓ ${direction === 'to' ? 'Sent' : 'Received'} ${who}`)
    showDetails(`${formatBytes(speed.average(size))}/s on average`)
  } catch (error) {
    announce(`The transfer ${who} failed: ${(error as Error).message}`)
    line.classList.add('failed')
    details.remove()
  } finally {
    clearInterval(timer)
    stopWatchingPath()
    progress.remove()
  }
}

const input = $<HTMLInputElement>('[type=file]')
input.disabled = false
input.onchange = () => {
  for (const file of input.files ?? []) {
    share(file)
  }

  input.value = ''
}
document.ondragover =
  document.ondragleave =
  document.ondrop =
    (event) => {
      event.preventDefault()
      $('.drop').classList.toggle('over', event.type === 'dragover')

      if (event.type === 'drop') {
        for (const file of event.dataTransfer?.files ?? []) {
          share(file)
        }
      }
    }
