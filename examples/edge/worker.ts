// A Worker with only the edge, for an app that is hosted elsewhere. It serves the edge at /edge.
// `npx waypost init` writes its wrangler.json.
import { edge } from 'waypost/edge'

export * from 'waypost/edge/objects'

export default edge()
