# CI attaches its log and comments with a token while the agent works.
mesh down
mesh up --http 127.0.0.1:7380
task=$(mesh create slow --json | field id)
header="Authorization: Bearer $(mesh token create --name ci --json | field token)"
mesh work --until-empty &
await 'test -e "$BOX/began"'
curl -fsS -H "$header" --data-binary 'all green' "http://127.0.0.1:7380/v1/files?node=$task&name=ci.txt" || exit
curl -fsS -H "$header" -d "{\"node\": \"$task\", \"text\": \"Built\"}" http://127.0.0.1:7380/v1/op/comment || exit
touch "$BOX/go"
wait
