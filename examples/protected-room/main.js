// A room that only one team can enter. Your server (worker.js) signs the tokens.
import { connect } from 'waypost'

const status = document.querySelector('#status')

// The client tries again if this request fails. Status 401 or 403 refuses the user for good.
const token = () => fetch(`/api/token${location.search}`)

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
  status.textContent = `${error.code === 'not-allowed' ? 'Refused' : 'Could not join'}: ${error.message}`
}
