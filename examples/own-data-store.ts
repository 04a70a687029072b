/** The former path of the example `counters`. The example that shards SQLite is own-data-store/main.ts. */
import './counters/main.ts'
