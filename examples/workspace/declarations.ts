// The types of our presence and channels. Waypost's rooms, messages and hooks all use them.
import 'waypost'

declare module 'waypost' {
  /**
   * What each tab shows to the others in the team's room. Who the user is comes from the server
   * instead, so a peer cannot fake it.
   */
  interface Presence {
    device: string
    isTyping?: boolean
    cursor?: { anchor: string; x: number; y: number } | null
  }

  interface Channels {
    /** It carries only files, and no messages. */
    files: undefined
  }
}
