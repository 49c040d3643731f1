// Builds the page and the Worker together.

import { waypost } from 'waypost/vite'

export default { plugins: [waypost({ inspectorPort: false })] }
