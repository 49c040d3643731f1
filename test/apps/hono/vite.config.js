// Builds the page and the Worker together.

import { cloudflare } from '@cloudflare/vite-plugin'

export default { plugins: [cloudflare({ inspectorPort: false })] }
