// Writing to the DHT needs a client, whose identity signs the name.
import { createClient } from 'waypost'
import { openDht } from 'waypost/dht'

export async function openAuthor(edge: string) {
  // A name belongs to an identity, so this browser keeps its own for the next visit.
  const waypost = await createClient({ edge, identity: 'author' }).ready
  const dht = openDht(waypost)

  return {
    id: waypost.id,

    /** Resolves to the content id of the text. */
    async publish(name: string, text: string) {
      const cid = await dht.put(new TextEncoder().encode(text))
      await dht.publish(name, cid)
      return cid
    },
  }
}
