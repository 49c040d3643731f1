// Shows the visitors from your country. Your own Worker (worker.ts) chooses the room.
import { createClient } from 'waypost'
import { $, avatar, guestName, showStatus } from '../shared/ui.ts'

const waypost = createClient({ edge: '/edge' })

async function fetchRoomName(): Promise<string> {
  const response = await fetch('/api/room')
  if (!response.ok) {
    throw new Error(`The Worker answered with status ${response.status}.`)
  }

  return (await response.json()).name
}

function showVisitors(roomName: string) {
  const room = waypost.room(roomName, { presence: { name: guestName() } })
  $('#room').textContent = roomName

  room.on('state', showStatus)
  room.on('change', () => {
    const { everyone } = room
    $('#faces').replaceChildren(
      ...everyone.slice(0, 20).map(({ presence }) => avatar(presence.name)),
    )
    $('#count').textContent =
      everyone.length > 1 ? `${everyone.length} people are here` : 'Only you are here'
  })
}

fetchRoomName().then(showVisitors, (error) => showStatus('closed', error))
