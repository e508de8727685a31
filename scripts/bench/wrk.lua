-- The script of wrk.py. It sends an exact number of requests and checks every answer.
-- Arguments: a file of requests with a zero byte after each, their number, and a text that every answer must have.
-- It prints "connected" and waits for a line; at the end it prints "done", or the first wrong answer.

local requests, count, expected = {}, 0, ""
local sent, answered = -1, 0 -- wrk asks for one request to look at, before it connects

local function report(line)
  io.write(line, "\n")
  io.flush()
  if not io.read() then os.exit(1) end
end

function init(arguments)
  for one in assert(io.open(arguments[1], "rb")):read("*a"):gmatch("%Z+") do
    requests[#requests + 1] = one
  end
  count, expected = tonumber(arguments[2]), arguments[3]
end

function request()
  if sent == 0 then report("connected") end
  if sent == count then return "" end -- the connection stays open and idle
  sent = sent + 1
  return requests[sent % #requests + 1]
end

function response(status, _, body)
  if status ~= 200 or not body:find(expected, 1, true) then
    report(string.format("the answer %d %s", status, (body:sub(1, 500):gsub("\n", " "))))
  end
  answered = answered + 1
  if answered == count then report("done") end
end
