// A room that only one team can enter. Your server (worker.js) signs the tokens.
import { connect } from 'waypost'

const status = document.querySelector('#status')

async function token() {
  const response = await fetch(`/api/token${location.search}`)
  // The client tries again after an error. An invalid token would close the room.
  if (!response.ok) throw new Error(`status ${response.status}`)
  return response.text()
}

const waypost = await connect('/edge', { token })

try {
  const room = await waypost.join('team-red')
  const show = () => {
    // The server says who a peer is. The peer cannot change `userId`.
    const others = room.peers.map((peer) => peer.userId)
    status.textContent = others.length > 0 ? `You are in, with ${others.join(', ')}.` : 'You are in, alone.'
  }
  room.on('join', show)
  room.on('leave', show)
  show()
} catch (error) {
  status.textContent = `Refused: ${error.message}`
}
