// Which parts of the product a mesh uses, so that the page leaves out the others.

import { background } from './router.js';

/** Whether work is merged into a repository here. False until the node has answered. */
export const hasRepositories = () => background('context', 'page_context')?.has_repositories ?? false;
