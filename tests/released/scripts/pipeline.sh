# Commands hand data to the next task in fields and labels. One task fails permanently.
mesh create Exports --kind project --under /
mesh create export --under /Exports
mesh create broken --under /Exports --set max_retries=1
# Outside the clone, commands are not confined.
cd "$BOX"
mesh work --under /Exports --until-empty -- sh -c '
  echo "command $MESH_TASK_TITLE" >> "$BOX/runs"
  export S3_KEY=exports/2026/orders.csv CACHE_KEY=orders-2026
  case $MESH_TASK_TITLE in
    export) mesh create index --under /Exports --set "object=$S3_KEY" --set "labels=$CACHE_KEY" >&2;;
    broken) exit 3;;
  esac
  echo finished'
cd -
mesh show /Exports/index || exit
mesh show /Exports/missing
mesh claim /Exports/export
mesh batch '[{"title": "batched", "size": 3}]'
